// Package autoscale is the planner that sets the replica count of services from their resource usage.
//
// It follows Kubernetes' HorizontalPodAutoscaler:
//
//   - The recommended count is tasks * usage / target, unless the ratio is within the tolerance.
//   - An unmeasured task counts as idle when scaling up, and as on target when scaling down.
//   - With several metrics, the highest recommendation wins.
//   - Recommendations within a stabilization window limit each change.
//
// It writes the service's Scale, which package control resets when a user scales manually. It stays within the
// configured bounds and creates no tasks. Measurements from before this manager became the leader are ignored; past
// recommendations are kept in the record.
package autoscale

import (
	"fmt"
	"math"
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
)

const (
	// syncPeriod is the time between evaluations, and the minimum time between changes, as in Kubernetes.
	syncPeriod = 15 * time.Second
	// noDataInterval is the time between evaluations while there are no measurements.
	noDataInterval = 5 * time.Second
	// maxSampleAge is the age above which a measurement is ignored. Agents measure every 10 seconds.
	maxSampleAge = 45 * time.Second
	// By default, one scale-up may double the replicas or add minDefaultUpStep, whichever is more, as in Kubernetes.
	minDefaultUpStep = 4
)

// Planner scales services. Its keys are service IDs.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "autoscale" }

// Keys returns a changed service if it is or was autoscaled.
func (Planner) Keys(_ *store.Snapshot, e store.Event) []reconcile.Key {
	if s, _ := e.New.(*cluster.Service); s != nil && usesAutoscaling(s) {
		return []reconcile.Key{reconcile.Key(s.ID)}
	}
	return nil
}

func usesAutoscaling(s *cluster.Service) bool { return s.Scale != nil || cluster.Autoscales(&s.Spec) }

// AllKeys returns every service that is or was autoscaled.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for s := range store.List[*cluster.Service](snap) {
		if usesAutoscaling(s) {
			keys = append(keys, reconcile.Key(s.ID))
		}
	}
	return keys
}

// Plan evaluates a service's usage and updates its Scale.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	old, ok := store.Get[*cluster.Service](snap, string(key))
	if !ok || !usesAutoscaling(old) {
		return reconcile.Plan{}
	}

	cfg, err := cluster.AutoscaleOf(&old.Spec)
	if err != nil { // not reached: package control rejects invalid settings
		return reconcile.Plan{Reason: err.Error()}
	}

	s := old.Clone().(*cluster.Service)
	plan := reconcile.Plan{}
	if cfg == nil || s.Replicas() == 0 {
		s.Scale = nil
		if old.Scale != nil {
			plan.Groups = []store.Group{{Why: "it is scaled by hand", Changes: []store.Change{store.PutState(s)}}}
		}

		return plan
	}

	switch in := intent.Of(snap, old, env.Now); {
	case in.Reason.IsAboutSleep(): // the end of the sleep changes the service, and so brings a new plan
		return reconcile.Plan{Reason: "its stack is asleep"}
	case in.Effects().Autoscaler == intent.Pause:
		return reconcile.Plan{Reason: "it is " + in.Effects().Word, ReplanAt: env.Now.Add(syncPeriod)}
	}

	plan.ReplanAt = env.Now.Add(syncPeriod)
	current := old.Replicas()
	if s.Scale == nil {
		s.Scale = &cluster.ScaleStatus{Replicas: current, ChangedAt: env.Now}
		s.Scale.RecordWanted(current, env.Now, cfg.DownWindow)
	}

	why := "its replicas are within its bounds"
	if s.Scale.Replicas != current { // the bounds have changed
		s.Scale.SetReplicas(current, env.Now, fmt.Sprintf("the bounds are %d to %d", cfg.Min, cfg.Max))
	}

	switch want, text, ok := recommendReplicas(snap, old, cfg, env); {
	case !ok:
		plan.Reason = text
		plan.ReplanAt = env.Now.Add(noDataInterval)
	default:
		s.Scale.RecordWanted(want, env.Now, max(cfg.UpWindow, cfg.DownWindow))
		next, limitNote := stabilize(s.Scale, cfg, current, want, env.Now)
		plan.Reason = text + limitNote
		if env.Now.Before(s.Scale.ChangedAt.Add(syncPeriod)) {
			plan.ReplanAt = s.Scale.ChangedAt.Add(syncPeriod)
			break
		}

		if next != current {
			s.Scale.SetReplicas(next, env.Now, text+limitNote)
			why = text
		}
	}

	if !reflect.DeepEqual(old.Scale, s.Scale) {
		plan.Groups = []store.Group{{Why: why, Changes: []store.Change{store.PutState(s)}}}
	}

	return plan
}

// stabilize applies the stabilization windows and step limits to a recommendation. It returns the new replica count,
// and a message suffix that explains any difference.
func stabilize(
	st *cluster.ScaleStatus,
	cfg *cluster.Autoscale,
	current, want uint64,
	at time.Time,
) (next uint64, limitNote string) {
	least, _ := st.WantedRange(at.Add(-cfg.UpWindow))
	_, most := st.WantedRange(at.Add(-cfg.DownWindow))
	next = current

	switch {
	case want > current:
		next = max(current, min(want, least))
		if next < want {
			limitNote = fmt.Sprintf("; scaling to %d waits for the %s stabilization window", want, cfg.UpWindow)
		}

		step := max(minDefaultUpStep, current)
		if cfg.UpStep > 0 {
			step = cfg.UpStep
		}

		if next > current+step {
			next = current + step
			limitNote = fmt.Sprintf("; %d at a time", step)
		}
	case want < current:
		next = min(current, max(want, most))
		if next > want {
			limitNote = fmt.Sprintf("; scaling to %d waits for the %s stabilization window", want, cfg.DownWindow)
		}

		if cfg.DownStep > 0 && next+cfg.DownStep < current {
			next = current - cfg.DownStep
			limitNote = fmt.Sprintf("; %d at a time", cfg.DownStep)
		}
	}

	return next, limitNote
}

// recommendReplicas returns the replica count that the service's usage calls for, within its bounds, and an
// explanation. ok is false if there are no usable measurements.
func recommendReplicas(
	snap *store.Snapshot,
	svc *cluster.Service,
	cfg *cluster.Autoscale,
	env reconcile.Env,
) (want uint64, why string, ok bool) {
	since := env.Observed.LeaderSince()
	if env.Now.Before(since.Add(syncPeriod)) {
		return 0, "the leader is new and waits for measurements", false
	}

	var measured []cluster.Usage
	for t := range snap.TasksByService(svc.ID) {
		if t.IsCanary() {
			continue // it stays an extra task, so its usage would ask for one more replica again and again
		}

		u, ok := env.Observed.Usage(t.ID)
		recent := ok && !u.At.Before(since) && env.Now.Sub(u.At) <= maxSampleAge
		if recent && t.WantsToRun() && t.Status.State == swarm.TaskStateRunning {
			measured = append(measured, u)
		}
	}

	tasks := max(int(svc.Replicas()), len(measured)) // may exceed Replicas during a start-first update
	if len(measured) == 0 {
		return 0, fmt.Sprintf("none of %d tasks has been measured within %s", tasks, maxSampleAge), false
	}

	for _, m := range metricsOf(cfg) {
		if m.target == 0 {
			continue
		}

		sum := 0.0
		for _, u := range measured {
			sum += max(0, m.value(u)) / m.perUnit
		}

		n := replicasForTarget(sum, m.target, len(measured), tasks, cfg.Tolerance)
		n = min(max(n, cfg.Min), cfg.Max)
		if n > want || why == "" {
			want = n
			mean := sum / float64(len(measured))
			why = fmt.Sprintf("%s %.*f%s of %g%s", m.name, m.digits, mean, m.unit, m.target, m.unit)
			if missing := tasks - len(measured); missing > 0 {
				why += fmt.Sprintf(", %d of %d tasks not measured", missing, tasks)
			}
		}
	}

	return want, why + fmt.Sprintf(": %d wanted", want), true
}

// metric is a quantity that a service can be scaled by.
type metric struct {
	name    string
	unit    string
	digits  int     // decimal places in messages
	target  float64 // per task, in unit; 0 if the service does not scale by this metric
	perUnit float64 // the raw value that equals one unit
	value   func(cluster.Usage) float64
}

func metricsOf(cfg *cluster.Autoscale) []metric {
	return []metric{
		{
			name:    "cpu",
			unit:    "%",
			target:  cfg.CPU,
			perUnit: float64(cfg.PerCPU) / 100,
			value:   func(u cluster.Usage) float64 { return float64(u.NanoCPUs) },
		},
		{
			name:    "memory",
			unit:    "%",
			target:  cfg.Memory,
			perUnit: float64(cfg.PerMemory) / 100,
			value:   func(u cluster.Usage) float64 { return float64(u.MemoryBytes) },
		},
		{
			name:    "connections",
			unit:    "/s",
			digits:  1,
			target:  cfg.Connections,
			perUnit: 1,
			value:   func(u cluster.Usage) float64 { return u.Connections },
		},
	}
}

// replicasForTarget returns the task count that brings usage to the target. sum is the total usage of the measured
// tasks, in the target's unit.
func replicasForTarget(sum, target float64, measured, tasks int, tolerance float64) uint64 {
	ratio := sum / float64(measured) / target
	if withinTolerance(ratio, tolerance) {
		return uint64(tasks)
	}

	up := ratio > 1
	if missing := tasks - measured; missing > 0 {
		if !up {
			sum += float64(missing) * target
		}

		ratio = sum / float64(tasks) / target
		if withinTolerance(ratio, tolerance) || up != (ratio > 1) {
			return uint64(tasks)
		}
	}

	// The epsilon keeps a rounding error from adding a replica.
	return uint64(max(0, math.Ceil(ratio*float64(tasks)-1e-9)))
}

func withinTolerance(ratio, tolerance float64) bool { return math.Abs(ratio-1) <= tolerance }
