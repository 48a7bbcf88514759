"""Flow control: the limits on what clients may send, and on what they leave unread."""
