"""The admin process and the four-letter words."""
