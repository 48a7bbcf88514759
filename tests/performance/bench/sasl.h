/* zkbench's side of a login by SASL's DIGEST-MD5 (RFC 2831). MD5 is OpenSSL's, as in tls.h. */

enum { MD5_BYTES = 16, MD5_HEX_ROOM = 2 * MD5_BYTES + 1, SASL_ROOM = 1024 };
#define SASL_REALM "zk-sasl-md5"
#define SASL_URI "zookeeper/" SASL_REALM
#define SASL_CNONCE "zkbench"

static void md5(const void *from, size_t n, uint8_t *to)
{
#ifdef HAVE_TLS
	if (EVP_Digest(from, n, to, NULL, EVP_md5(), NULL))
		return;
#endif
	(void)from, (void)n, (void)to;
	die("a SASL login needs OpenSSL's headers (libssl-dev) and its MD5");
}

static void md5_hex(const char *from, int n, char *hex)
{
	uint8_t sum[MD5_BYTES];
	md5(from, (size_t)n, sum);
	for (int i = 0; i < MD5_BYTES; i++)
		sprintf(hex + 2 * i, "%02x", sum[i]);
}

/* The client's proof for the method AUTHENTICATE, and the server's for the empty method. */
static void sasl_proof(const char *nonce, const char *method, char *proof)
{
	static const char secret[] = LOGIN_USER ":" SASL_REALM ":" LOGIN_PASSWORD;
	char text[SASL_ROOM], a1[MD5_HEX_ROOM], a2[MD5_HEX_ROOM];
	md5(secret, strlen(secret), (uint8_t *)text);
	md5_hex(text, MD5_BYTES + sprintf(text + MD5_BYTES, ":%s:" SASL_CNONCE, nonce), a1);
	md5_hex(text, sprintf(text, "%s:" SASL_URI, method), a2);
	md5_hex(text, sprintf(text, "%s:%s:00000001:" SASL_CNONCE ":auth:%s", a1, nonce, a2), proof);
}

/* The response to a challenge, valid until the next call. `expected` gets the server's proof. */
static const char *sasl_response(const char *challenge, char *expected)
{
	static char response[SASL_ROOM];
	char nonce[128], proof[MD5_HEX_ROOM];
	const char *at = strstr(challenge, "nonce=\"");
	if (!at || sscanf(at, "nonce=\"%127[^\"]", nonce) != 1)
		die("the login failed: the SASL challenge has no nonce");
	sasl_proof(nonce, "AUTHENTICATE", proof);
	sasl_proof(nonce, "", expected);
	sprintf(response, "charset=utf-8,username=\"" LOGIN_USER "\",realm=\"" SASL_REALM "\",nonce=\"%s\","
		"nc=00000001,cnonce=\"" SASL_CNONCE "\",digest-uri=\"" SASL_URI "\",response=%s,qop=auth",
		nonce, proof);
	return response;
}
