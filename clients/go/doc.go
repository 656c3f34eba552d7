// Package raftq submits and runs jobs on raftq, a Raft-replicated job queue.
//
// A [Kind] ties the name of a job type to its payload and result types. The submitting side and the worker share that
// declaration:
//
//	var SendMail = raftq.NewKind[Mail, Receipt]("mail", raftq.Retries(3))
//
// [Kind.Submit] creates a job through a [Client], and [Job.Wait] returns the job's result. [Kind.Handle] registers the
// function that a [Worker] runs for each job. A handler becomes a durable workflow by calling [Step], [All], [Sleep] or
// [WaitFor].
//
// The client finds the leader, retries every write under an idempotency key, and merges concurrent submissions into one
// request. Jobs run at least once, so a handler must tolerate a second run of the same job.
//
// The package [raftq.invalid/raftq/raftqtest] starts a temporary node for tests.
package raftq
