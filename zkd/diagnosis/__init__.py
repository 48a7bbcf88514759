"""What a server does and what is wrong with it, for the commands and the console."""
