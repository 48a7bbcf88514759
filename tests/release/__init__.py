"""`make release`: runs the suites, and keeps the results of each commit.

__main__.py       runs pytest for each suite, and prints the verdict
record.py         the files of a suite's results
recorder.py       the pytest plugin that writes those files
verdict.py        which tests are due, and what the results mean
test_programs.py  the long-running programs, as tests of their suites
"""
