module raftq.invalid/raftq/outboxtest

go 1.22

require (
	github.com/lib/pq v1.10.7
	raftq.invalid/raftq v0.0.0
)

replace raftq.invalid/raftq => ../
