"""Leader election: Apache ZooKeeper's FastLeaderElection, and zkd's additions.

fast_leader_election.py  Apache ZooKeeper's algorithm; read this first
election.py              zkd's additions around that algorithm; `QuorumPeer` calls only this
origins.py               which candidates may have the data of another ensemble
votes.py                 the order and the equality of votes
electorate.py            who votes and who can lead, by all member lists that count
lists.py                 the member lists by which earlier leaders counted majorities
"""
