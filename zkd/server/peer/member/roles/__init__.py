"""What a member does with its clients' requests as leader, as learner, or in read-only mode."""
