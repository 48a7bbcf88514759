"""Request traces: the samples that a front-end records, and the spans built from them."""
