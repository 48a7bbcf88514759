"""Takes and reads snapshots in the formats that plugins provide."""
