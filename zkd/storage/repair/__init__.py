"""Recovery at startup, consistency checks, and the handling of lost or damaged files.

recovery.py    opens the files at startup, by the rules in agreement.py
check.py       the full verification of `zkd check`
lost_log.py    gives a member that has lost its log a new one
old_pages.py   rewrites a log whose old part has a damaged page
saving.py      rewrites open files that presence.py finds removed or moved
aside.py       moves files aside and back atomically
renaming.py    renames the files of earlier versions
"""
