package raftqtest

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// A limitGroup has a concurrency limit, a rate, both or neither.
type limitGroup struct {
	// concurrency is nil without a concurrency limit.
	concurrency *int
	// rate is the number of claims for each period, or zero.
	rate         int
	period       time.Duration
	claims       []time.Time
	delayedUntil time.Time
}

// joinLimitGroups creates the job's limit groups. As in a real cluster, a submission never changes an existing group.
func (c *Cluster) joinLimitGroups(j *job) {
	requested := map[string]limitGroup{}
	for _, limit := range j.Limits {
		name, value := limit, ""
		if colon := strings.LastIndex(limit, ":"); colon >= 0 {
			name, value = limit[:colon], limit[colon+1:]
		}

		group := requested[name]
		countText, period, isRate := strings.Cut(value, "/")
		if count, err := strconv.Atoi(countText); err == nil && isRate {
			group.rate, group.period = count, parsePeriod(period)
		} else if err == nil {
			group.concurrency = &count
		}
		requested[name] = group
	}

	j.limitGroups = nil
	for name, group := range requested {
		j.limitGroups = append(j.limitGroups, name)
		if existing := c.limits[name]; existing.concurrency == nil && existing.rate == 0 {
			group.delayedUntil = existing.delayedUntil
			c.limits[name] = group
		}
	}
}

// parsePeriod accepts a unit with an optional count, such as "s" or "10min". A unit is identified by its first letters.
func parsePeriod(text string) time.Duration {
	const day = 24 * time.Hour
	units := map[string]time.Duration{"s": time.Second, "m": time.Minute, "h": time.Hour, "d": day, "w": 7 * day}

	name := strings.TrimLeft(text, "0123456789")
	count, _ := strconv.Atoi(strings.TrimSuffix(text, name)) // The default is 1.
	name = strings.ToLower(name)
	unit := units[name[:min(len(name), 1)]]
	if strings.HasPrefix(name, "ms") || strings.HasPrefix(name, "milli") {
		unit = time.Millisecond
	}
	return time.Duration(max(count, 1)) * unit
}

func (c *Cluster) isFull(name string) bool {
	group := c.limits[name]
	running := count(c.jobs, func(j *job) bool { return j.isClaimed() && slices.Contains(j.limitGroups, name) })
	recent := count(group.claims, func(at time.Time) bool { return c.now.Sub(at) < group.period })
	return group.concurrency != nil && running >= *group.concurrency || group.rate > 0 && recent >= group.rate ||
		group.delayedUntil.After(c.now)
}

func (c *Cluster) recordClaim(j *job) {
	for _, name := range j.limitGroups {
		group := c.limits[name]
		group.claims = append(group.claims, c.now)
		c.limits[name] = group
	}
}

// delayLimitGroups delays one of the job's limit groups, or all of them if selected is empty.
func (c *Cluster) delayLimitGroups(j *job, selected string, delay time.Duration) {
	for _, name := range j.limitGroups {
		group, until := c.limits[name], c.now.Add(delay)
		if (selected == "" || selected == name) && until.After(group.delayedUntil) {
			group.delayedUntil = until
			c.limits[name] = group
		}
	}
}

func count[T any](values []T, matches func(T) bool) int {
	total := 0
	for _, value := range values {
		if matches(value) {
			total++
		}
	}
	return total
}
