/* zkbench's connections under TLS, if OpenSSL's headers are there (HAVE_TLS; see the Makefile).
 *
 * wire_send and wire_recv are send and recv: -1 with errno EAGAIN when the socket has to be waited
 * for, also during the handshake, which they do by the way. */
#ifdef HAVE_TLS
#include <openssl/err.h>
#include <openssl/ssl.h>

static SSL_CTX *tls;

/* `file`: PEM with the key and certificate that every session shows. Servers are not checked. */
static void tls_begin(const char *file)
{
	tls = SSL_CTX_new(TLS_client_method());
	if (!tls || SSL_CTX_use_certificate_chain_file(tls, file) != 1 ||
			SSL_CTX_use_PrivateKey_file(tls, file, SSL_FILETYPE_PEM) != 1)
		die("cannot use %s as key and certificate", file);
	SSL_CTX_set_mode(tls, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
	SSL_CTX_set_read_ahead(tls, 1);
}

static void *tls_open(int fd)
{
	SSL *ssl = tls ? SSL_new(tls) : NULL;
	if (ssl) {
		SSL_set_fd(ssl, fd);
		SSL_set_connect_state(ssl);
	}
	return ssl;
}

static void tls_close(void *ssl)
{
	SSL_free(ssl);
}

static ssize_t tls_result(SSL *ssl, int n)
{
	if (n > 0)
		return n;
	int what = SSL_get_error(ssl, n);
	if (what == SSL_ERROR_ZERO_RETURN)
		return 0;
	if (what == SSL_ERROR_WANT_READ || what == SSL_ERROR_WANT_WRITE)
		errno = EAGAIN;
	else if (what != SSL_ERROR_SYSCALL || !errno)
		errno = EPROTO;
	ERR_clear_error();
	return -1;
}

static ssize_t wire_send(int fd, void *ssl, const void *from, size_t n)
{
	if (!ssl)
		return send(fd, from, n, MSG_NOSIGNAL);
	return tls_result(ssl, SSL_write(ssl, from, (int)n));
}

static ssize_t wire_recv(int fd, void *ssl, void *to, size_t n)
{
	if (!ssl)
		return recv(fd, to, n, 0);
	return tls_result(ssl, SSL_read(ssl, to, (int)n));
}
#else
static void tls_begin(const char *file)
{
	die("built without TLS, for want of openssl/ssl.h: %s is of no use", file);
}

#define tls_open(fd) NULL
#define tls_close(ssl) (void)(ssl)
#define wire_send(fd, ssl, from, n) send(fd, from, n, MSG_NOSIGNAL)
#define wire_recv(fd, ssl, to, n) recv(fd, to, n, 0)
#endif
