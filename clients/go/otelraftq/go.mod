module raftq.invalid/raftq/otelraftq

go 1.22

require (
	go.opentelemetry.io/otel v1.1.0
	go.opentelemetry.io/otel/sdk v1.1.0
	go.opentelemetry.io/otel/trace v1.1.0
	raftq.invalid/raftq v0.0.0
)

replace raftq.invalid/raftq => ../
