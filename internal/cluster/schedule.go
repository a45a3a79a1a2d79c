package cluster

import (
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/cron"
	"shoal.dev/shoal/internal/lib/timespec"
)

// Service labels that put a job on a schedule. A schedule is configured only through labels, so that any client or
// Compose file (deploy.labels) can set one.
const (
	LabelSchedule    = "shoal.schedule"             // cron's five fields, or @daily, @every 1h …; see package cron
	labelTimezone    = "shoal.schedule.timezone"    // an IANA time zone; default UTC
	LabelConcurrency = "shoal.schedule.concurrency" // ConcurrencyForbid (default) or ConcurrencyReplace
	LabelDeadline    = "shoal.schedule.deadline"    // how late a run may start, as a Go duration; default 1h
	LabelSuspend     = "shoal.schedule.suspend"     // true pauses scheduled runs; default false
)

// Policies for a run that is due while the previous one is still active, named as in Kubernetes' CronJob. There is no
// Allow: the runs of a service share their slots and cannot overlap.
const (
	ConcurrencyForbid  = "forbid"  // skip the new run
	ConcurrencyReplace = "replace" // stop the previous run
)

const (
	// defaultDeadline is how late a run may start if [LabelDeadline] is unset.
	defaultDeadline = time.Hour
	// maxDeadline bounds how far a schedule catches up after a long time without a leader.
	maxDeadline = 7 * 24 * time.Hour
)

// Schedule holds a service's parsed schedule labels.
type Schedule struct {
	*cron.Schedule
	Text      string
	Timezone  string
	Replace   bool // see ConcurrencyReplace
	Deadline  time.Duration
	Suspended bool
}

// ScheduleOf parses the schedule labels of spec. It returns nil, nil if there is no schedule.
func ScheduleOf(spec *swarm.ServiceSpec) (*Schedule, error) {
	if !Scheduled(spec) {
		for _, l := range []string{labelTimezone, LabelConcurrency, LabelDeadline, LabelSuspend} {
			if _, ok := spec.Labels[l]; ok {
				return nil, invalidArgument("label %s: the service has no label %s", l, LabelSchedule)
			}
		}

		return nil, nil
	}

	if !IsJob(spec) {
		return nil, invalidArgument(
			"label %s: only jobs can have a schedule: use the mode replicated-job or global-job", LabelSchedule)
	}

	s := &Schedule{Text: spec.Labels[LabelSchedule], Timezone: spec.Labels[labelTimezone], Deadline: defaultDeadline}
	if _, err := cron.Parse("@daily", s.Timezone); err != nil {
		return nil, invalidArgument("label %s: %q: %s", labelTimezone, s.Timezone, err)
	}

	var err error
	s.Schedule, err = cron.Parse(s.Text, s.Timezone)
	if err != nil {
		return nil, invalidArgument("label %s: %q: %s", LabelSchedule, s.Text, err)
	}
	if strings.Contains(s.Text, "TZ=") {
		s.Text, s.Timezone = strings.Join(strings.Fields(s.Text)[1:], " "), s.Schedule.Zone()
	}

	switch v := spec.Labels[LabelConcurrency]; v {
	case "", ConcurrencyForbid:
	case ConcurrencyReplace:
		s.Replace = true
	default:
		return nil, invalidArgument("label %s: %q: must be %s or %s; runs of one service never overlap",
			LabelConcurrency, v, ConcurrencyForbid, ConcurrencyReplace)
	}

	if v, ok := spec.Labels[LabelDeadline]; ok {
		s.Deadline, err = timespec.Duration(v)
		if err != nil || s.Deadline < time.Second || s.Deadline > maxDeadline {
			return nil, invalidArgument("label %s: %q: must be a duration from 1s to %s", LabelDeadline, v, maxDeadline)
		}
	}

	if v, ok := spec.Labels[LabelSuspend]; ok {
		s.Suspended, err = strconv.ParseBool(v)
		if err != nil {
			return nil, invalidArgument("label %s: %q: must be true or false", LabelSuspend, v)
		}
	}

	return s, nil
}

// Scheduled reports whether spec has a schedule. It does not validate the labels.
func Scheduled(spec *swarm.ServiceSpec) bool {
	_, ok := spec.Labels[LabelSchedule]
	return ok
}

func validateSchedule(s *swarm.ServiceSpec) error {
	_, err := ScheduleOf(s)
	return err
}

// String returns a text that identifies the schedule. [ScheduleStatus] stores it to detect a changed schedule.
func (s *Schedule) String() string {
	text := s.Text
	if s.Timezone != "" {
		text += " " + s.Timezone
	}
	if s.Suspended {
		text += " (suspended)"
	}
	return text
}

// ScheduleStatus holds the progress of a service's schedule.
type ScheduleStatus struct {
	// Schedule is the [Schedule.String] that this status belongs to.
	Schedule string
	// Since is the last scheduled time that was handled or, before that, when the schedule was set.
	Since time.Time
	// Next is the next scheduled time, or zero while suspended.
	Next time.Time `json:"Next,omitzero"`
	// Runs holds the most recent runs, including manual and skipped ones, oldest first. The swarm's task history
	// limit bounds their number.
	Runs []JobRun `json:",omitempty"`
}

// JobRun records one run of a job, or a scheduled time that was skipped.
type JobRun struct {
	// Run is the run's JobIteration, or 0 if it was skipped.
	Run uint64 `json:",omitempty"`
	// Scheduled is the scheduled time, or zero for a manual run.
	Scheduled time.Time `json:"Scheduled,omitzero"`
	// StartedAt and EndedAt are swarm time.
	StartedAt time.Time `json:"StartedAt,omitzero"`
	EndedAt   time.Time `json:"EndedAt,omitzero"`
	Result    RunResult
	// Reason explains the result, such as why the run was skipped.
	Reason string `json:",omitempty"`
}

// RunResult is the outcome of a job run.
type RunResult string

// The values of RunResult.
const (
	RunRunning  RunResult = "running"
	RunComplete RunResult = "complete"
	RunFailed   RunResult = "failed"   // a slot failed and is not retried
	RunReplaced RunResult = "replaced" // stopped by the next run
	RunSkipped  RunResult = "skipped"
)

// LastRun returns the latest run that was not skipped, or nil if there is none.
func (s *ScheduleStatus) LastRun() *JobRun {
	if s == nil {
		return nil
	}

	for i := len(s.Runs) - 1; i >= 0; i-- {
		if s.Runs[i].Run != 0 {
			return &s.Runs[i]
		}
	}

	return nil
}
