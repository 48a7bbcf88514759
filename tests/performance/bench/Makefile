# The project's load generator: `make` builds ./zkbench. Needs a C compiler and Linux;
# with OpenSSL's headers (libssl-dev) it speaks TLS and SASL, too.
CC ?= cc
CFLAGS ?= -O2
WARN = -std=gnu23 -Wall -Wextra -Wshadow -Wconversion -Wno-sign-conversion

TLS := $(shell $(CC) -include openssl/ssl.h -E -x c /dev/null >/dev/null 2>&1 && \
	echo -DHAVE_TLS -lssl -lcrypto)

zkbench: zkbench.c open_loop.h recipes.h sasl.h script.h threads.h tls.h
	$(CC) $(CFLAGS) $(WARN) -o $@ zkbench.c $(TLS)

# The forwarder that delays the traffic between members.
delay: delay.c
	$(CC) $(CFLAGS) $(WARN) -pthread -o $@ delay.c

clean:
	rm -f zkbench delay

.PHONY: clean
