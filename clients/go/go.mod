module raftq.invalid/raftq

go 1.22
