"""What a member stores and loads: its log and tree, and its own files in dataDir."""
