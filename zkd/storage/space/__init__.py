"""Disk space: how a server's files share their volumes, and how they return space.

rule.py       the rule that divides a volume; pure
giving_up.py  decides when the history and the snapshots are deleted for space; pure
survey.py     measures the volumes for the rule
limits.py     finds a quota that the volume's free space does not show
manager.py    applies the rule to an open log and tree file
shrinking.py  returns a database's free pages to the file system
"""
