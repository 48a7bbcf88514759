"""What a member reports to operators: its status, its progress in joining, and lagging learners."""
