"""The metrics of one process: their names, instruments and text formats."""
