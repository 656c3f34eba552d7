package raftq

import (
	"cmp"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	maxOutboxJobs = 10_000
	maxJobBytes   = 1 << 20
	// undefinedTable is PostgreSQL's SQLSTATE for a missing table.
	undefinedTable = "42P01"
)

// An Executor is a [*sql.Tx], a [*sql.Conn] or a [*sql.DB] of a PostgreSQL database.
type Executor interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// SubmitTx inserts a job into the outbox in the caller's transaction. See [Client.SubmitTx].
func (k Kind[A, R]) SubmitTx(ctx context.Context, client *Client, tx Executor, args A, options ...Option) (*OutboxJob[R], error) {
	jobs, err := client.SubmitTx(ctx, tx, k.spec(args, options))
	if err != nil {
		return nil, err
	}
	return k.OutboxJob(client, jobs[0].ID), nil
}

// SubmitTx inserts up to 10,000 jobs into the outbox in one statement, without contacting the cluster. If the transaction
// commits, `raftq relay` submits each job once, separately and in order. An error of the database is wrapped.
func (c *Client) SubmitTx(ctx context.Context, tx Executor, specs ...Spec) ([]*OutboxJob[json.RawMessage], error) {
	var ids []string
	_, err := c.runMiddleware(ctx, Batch{Jobs: specs}, func(ctx context.Context, batch *Batch) (_ []SubmitResult, err error) {
		if len(batch.Jobs) != len(specs) || batch.Once || batch.IdempotencyKey != "" {
			return nil, newError(ErrInvalid, "cannot use the outbox: middleware changed the batch; change only its jobs")
		}
		ids, err = insertJobs(ctx, tx, batch.Jobs)
		return make([]SubmitResult, len(ids)), err
	})
	if err != nil {
		return nil, err
	}
	if len(ids) != len(specs) {
		return nil, newError(ErrInvalid, "cannot use the outbox: middleware returned without inserting the jobs")
	}

	jobs := make([]*OutboxJob[json.RawMessage], len(ids))
	for index, id := range ids {
		jobs[index] = c.OutboxJob(id)
	}
	return jobs, nil
}

func insertJobs(ctx context.Context, tx Executor, specs []Spec) ([]string, error) {
	if len(specs) == 0 {
		return nil, nil
	}
	if len(specs) > maxOutboxJobs {
		return nil, newError(ErrInvalid, "cannot insert %d jobs: the limit is %d; use several calls", len(specs), maxOutboxJobs)
	}

	var ids, rows []string
	var values []any
	// The sender keeps a job's unique key from matching that job itself.
	sender := runningJob(ctx)
	rules := newOutboxRules(specs, sender != "")
	for _, spec := range specs {
		encoded, err := rules.encode(spec)
		if err != nil {
			return nil, err
		}
		id := newUUIDv7()
		// A driver would send a []byte as bytea.
		ids, values = append(ids, id), append(values, id, string(encoded))
		rows = append(rows, fmt.Sprintf("($%d, $%d, %s)", len(values)-1, len(values), cmp.Or(sender, "NULL")))
	}
	if err := checkSubmission(ctx, "submit a job"); err != nil {
		return nil, err
	}

	_, err := tx.ExecContext(ctx, "INSERT INTO raftq_outbox (id, spec, sender) VALUES "+strings.Join(rows, ", "), values...)
	var failure interface{ SQLState() string }
	if errors.As(err, &failure) && failure.SQLState() == undefinedTable {
		return nil, newError(ErrNoOutbox, "cannot find the outbox: %w; run `raftq relay` on this database, which creates it", err)
	}
	if err != nil {
		return nil, fmt.Errorf("raftq: cannot insert into the outbox: %w", err)
	}
	return ids, nil
}

// outboxRules refuses the options that would lose their meaning, because each row is a separate submission.
type outboxRules struct {
	listGroups     map[string]bool
	isInRunningJob bool
}

func newOutboxRules(specs []Spec, isInRunningJob bool) outboxRules {
	rules := outboxRules{listGroups: map[string]bool{}, isInRunningJob: isInRunningJob}
	for _, spec := range specs {
		for _, group := range spec.Groups {
			rules.listGroups[group] = true
		}
	}
	return rules
}

func (r outboxRules) encode(spec Spec) ([]byte, error) {
	if problem := r.findProblem(spec); problem != "" {
		return nil, newError(ErrInvalid, "cannot insert a job of kind %q into the outbox: %s", spec.Kind, problem)
	}
	encoded, err := encodeSpec(spec)
	if len(encoded) > maxJobBytes {
		return nil, newError(ErrTooLarge, "cannot submit %d bytes: a job's limit is 1 MiB; store large data elsewhere", len(encoded))
	}
	return encoded, err
}

func (r outboxRules) findProblem(spec Spec) string {
	// A member of a group only waits for its turn, which the rows keep.
	needsList := func(d Dependency) bool {
		return d.Job < 0 || d.Label != "" || r.listGroups[d.Group] && !slices.Contains(spec.Groups, d.Group)
	}
	hasGroup := len(spec.Groups) > 0 || slices.ContainsFunc(spec.Dependencies, func(d Dependency) bool { return d.Group != "" })

	switch {
	case spec.IdempotencyKey != "":
		return "it cannot have an idempotency key; repeat the transaction, or use Unique"
	case slices.ContainsFunc(spec.Dependencies, needsList):
		return "it cannot depend on another one, because each is submitted separately; submit one job that calls SubmitBatch"
	case r.isInRunningJob && hasGroup:
		return "its group would lose the batch and the callbacks of the running job; use Submit"
	}
	return ""
}

// newUUIDv7 returns an ID that starts with the time, so that inserts touch few pages of the table's index.
func newUUIDv7() string {
	now, random := time.Now().UnixMilli(), randomHex(10)
	variant := "89ab"[strings.IndexByte("0123456789abcdef", random[3])%4]
	return fmt.Sprintf("%08x-%04x-7%s-%c%s-%s", now>>16, now&0xffff, random[:3], variant, random[4:7], random[7:19])
}
