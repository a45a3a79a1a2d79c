package visible

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/redact"
	"shoal.dev/shoal/internal/engine"
)

// Info returns what the person gets of the host's description. Clients print the rest as zeros, hence the warning.
func (v View) Info(i system.Info) system.Info {
	if v.isWhole {
		return i
	}

	shown := onlyPublic(i)
	shown.Warnings = []string{"WARNING: the host's figures and settings are left out: they require the admin role"}
	return shown
}

// publicDetails lists the details of the engine's version that are Shoal's, and not the host's.
var publicDetails = []string{
	"ApiVersion", "MinAPIVersion", "Os", "Arch", "GoVersion", "GitCommit", "BuildTime", "Experimental",
}

// Version returns what the person gets of the daemon's versions: Shoal's own, which is the first component.
func (v View) Version(r system.VersionResponse) system.VersionResponse {
	if v.isWhole {
		return r
	}

	shown := onlyPublic(r)
	own := r.Components[0]
	shown.Components = []system.ComponentVersion{{
		Name:    own.Name,
		Version: own.Version,
		Details: withKeys(own.Details, publicDetails),
	}}
	return shown
}

func withKeys(m map[string]string, keys []string) map[string]string {
	out := map[string]string{}
	for _, key := range keys {
		if value, ok := m[key]; ok {
			out[key] = value
		}
	}
	return out
}

// The attributes of events that everybody gets who sees the record, and those for who sees whole nodes.
var (
	publicAttributes = []string{
		"name", "image.old", "image.new", "replicas.old", "replicas.new", "updatestate.old", "updatestate.new",
		"state.old", "state.new", "run", "scheduled", "reason", "result",
	}
	nodeAttributes = []string{"availability.old", "availability.new", "role.old", "role.new"}
)

// Event returns what the person gets of an event, or false. Those of a host's own objects are for admins.
func (v View) Event(e engine.Event) (engine.Event, bool) {
	if v.isWhole {
		return e, true
	}
	if e.Scope != "swarm" || !v.SeesStack(e.Stack) && !(e.IsCommon && v.hasRole()) {
		return engine.Event{}, false
	}

	attributes := withKeys(e.Attributes, publicAttributes)
	if v.SeesStack("") {
		maps.Copy(attributes, withKeys(e.Attributes, nodeAttributes))
	}

	e.Attributes = attributes
	return e, true
}

// Explanation returns what the person gets of the scheduler's view of a service in the stack. Its verdicts quote
// the labels of nodes.
func (v View) Explanation(stack string, e cluster.Explanation) cluster.Explanation {
	shown := Public(v, e)
	shown.Findings = v.Findings(stack, e.Findings)
	for i, w := range shown.Waiting {
		shown.Waiting[i].Reason = v.Message(stack, w.Reason)
	}
	if v.SeesStack("") {
		shown.Nodes = e.Nodes
	}
	return shown
}

// Steps returns what the person gets of the steps of a service in the stack.
func (v View) Steps(snap *store.Snapshot, stack string, steps shoalapi.Steps) shoalapi.Steps {
	shown := Public(v, steps)
	shown.WaitsFor = v.ServiceNames(snap, steps.WaitsFor)
	for i, what := range shown.WaitsFor {
		shown.WaitsFor[i] = v.Message(stack, what)
	}

	shown.BlockedBy = v.ServiceName(snap, steps.BlockedBy)
	if v.SeesValues(stack) {
		for i := range shown.Steps {
			shown.Steps[i].Command = steps.Steps[i].Command
		}
	}
	return shown
}

// EdgeRoute returns what the person gets of a route that a service in the stack defines. Its name, its rule and its
// problems quote the service's labels.
func (v View) EdgeRoute(snap *store.Snapshot, stack string, r cluster.EdgeRoute) cluster.EdgeRoute {
	shown := Public(v, r)
	shown.Service = strings.Join(v.ServiceNames(snap, strings.Split(r.Service, ",")), ",")
	if v.SeesValues(stack) {
		shown.Name = r.Name
		shown.Rule = r.Rule
		shown.Problems = r.Problems
		shown.CertificateProblem = r.CertificateProblem
	} else if r.Path != "/" {
		shown.Path = redact.ForStack(snap, stack).Hide(r.Path) // such as a webhook's /hook/${KEY}
	}
	return shown
}

// Volumes returns what the person gets of the volumes that exist for them.
func (v View) Volumes(snap *store.Snapshot, all []cluster.VolumeStatus) []cluster.VolumeStatus {
	if v.isWhole {
		return all
	}

	shown := []cluster.VolumeStatus{}
	for _, s := range all {
		if _, ok := Get[*cluster.Volume](v, snap, s.ID); !ok {
			continue
		}

		s = onlyPublic(s)
		s.UsedBy = slices.DeleteFunc(s.UsedBy, func(slot string) bool {
			service := slot[:max(strings.LastIndexByte(slot, '.'), 0)]
			return v.ServiceName(snap, service) != service
		})
		s.Services = slices.DeleteFunc(s.Services, func(name string) bool { return v.ServiceName(snap, name) != name })
		shown = append(shown, s)
	}
	return shown
}

// Alerts returns the list with the alerts of the person's stacks.
func (v View) Alerts(list cluster.AlertList) cluster.AlertList {
	list.Alerts = slices.DeleteFunc(list.Alerts, func(a cluster.AlertStatus) bool {
		return !v.SeesStack(a.Subject.Stack)
	})
	for i := range list.Alerts {
		a := &list.Alerts[i]
		a.What = v.Message(a.Subject.Stack, a.What)
		a.Why = v.AlertCause(&a.AlertInfo)
	}
	return Public(v, list)
}

// AlertCause returns what the person gets of an alert's Why. That of a commit can quote its Compose file or its build.
func (v View) AlertCause(a *cluster.AlertInfo) string {
	if a.Subject.Kind == cluster.KindFollow && !v.SeesValues(a.Subject.Stack) {
		return ""
	}
	if a.Subject.Kind == cluster.KindService && !v.SeesValues(a.Subject.Stack) {
		return v.Message(a.Subject.Stack, hideCheckOutput(a.Why))
	}
	return v.Message(a.Subject.Stack, a.Why)
}
