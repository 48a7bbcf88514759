"""What all roles share: the sessions, and the service to the front-ends."""
