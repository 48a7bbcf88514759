"""`make release`: runs CI and the suites, and keeps each result until a commit can affect it.

__main__.py       runs the tests that are due, and prints the verdict
commits.py        what git says about the checkout
record.py         the files of a suite's results, and which results still count
recorder.py       the pytest plugin that writes those files
verdict.py        what the results mean
programs.py       the long-running programs, which test_programs.py runs as tests of their suites
"""
