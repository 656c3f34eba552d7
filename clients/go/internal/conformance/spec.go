package main

import (
	"encoding/json"
	"strings"

	"raftq.invalid/raftq"
)

// A jobSpec is a job in the driver protocol.
type jobSpec struct {
	Kind, Queue, Unique string
	Args                json.RawMessage
	Retries             int
	DelayMs             int64    `json:"delay_ms"`
	RerunOnLoss         *bool    `json:"rerun_on_loss"`
	TimeoutS            float64  `json:"timeout_s"`
	GraceS              *float64 `json:"grace_s"`
	ExpireMs            *int64   `json:"expire_ms"`
	Meta                map[string]json.RawMessage
	Depends             []dependency
}

type dependency raftq.Dependency

func (d *dependency) UnmarshalJSON(data []byte) error {
	var target json.RawMessage
	if err := json.Unmarshal(data, &[]any{&target, &d.Statuses}); err != nil {
		return err
	}
	var name string
	if json.Unmarshal(target, &name) != nil {
		return json.Unmarshal(target, &d.Job)
	}
	d.Group = strings.TrimPrefix(name, "group:")
	return nil
}

func (j jobSpec) toSpec(options ...raftq.Option) raftq.Spec {
	options = append(options, raftq.Queue(j.Queue), raftq.Unique(j.Unique), raftq.Retries(j.Retries), raftq.Delay(millis(j.DelayMs)))
	options = append(options, raftq.TimeLimit(seconds(j.TimeoutS)))
	if j.ExpireMs != nil {
		options = append(options, raftq.Expire(millis(*j.ExpireMs)))
	}
	if j.GraceS != nil {
		options = append(options, raftq.GracePeriod(seconds(*j.GraceS)))
	}
	if j.RerunOnLoss != nil && !*j.RerunOnLoss {
		options = append(options, raftq.AtMostOnce())
	}
	for key, value := range j.Meta {
		options = append(options, raftq.Meta(key, value))
	}

	spec := raftq.NewKind[json.RawMessage, any](j.Kind).Spec(j.Args, options...)
	for _, d := range j.Depends {
		spec.Dependencies = append(spec.Dependencies, raftq.Dependency(d))
	}
	return spec
}
