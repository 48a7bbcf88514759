"""`make bench ARGS='--large N'`: both products with millions of znodes.

scenario.py     the order of the measurements
report.py       the rows, their targets and the table
members.py      what is measured on both products
own.py          what is measured on zkd alone: its commands, and a slow disk
jvm.py          Apache ZooKeeper's tree and heap
"""
