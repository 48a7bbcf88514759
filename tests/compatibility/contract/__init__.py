"""What programs may rely on: the record of each release, in `releases`, must stay true."""
