package observe

import (
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

// isDown reports whether the verdict on a service is that it should serve, and does not.
func isDown(s shoalapi.StackService) bool {
	return s.Verdict != nil && s.Verdict.Health == shoalapi.HealthDown
}

// listMissed returns the services that should serve, and were removed.
func (s *Status) listMissed() (names []string) {
	for _, c := range s.ChangesByHand {
		if c.IsDown {
			names = append(names, c.Service)
		}
	}
	return names
}

// listBlocked returns the services with a route that responds with 503 because of its labels or a lock.
func (s *Status) listBlocked() (names []string) {
	for _, service := range s.Services {
		if len(service.BlockedRoutes) > 0 {
			names = append(names, service.Name)
		}
	}
	return names
}

// describeProblems returns a paragraph with the problems of the stack's services and its firing alerts, or "".
func (s *Status) describeProblems() string {
	if s.IsStale { // the command's error says why nothing is known
		return ""
	}

	var verdicts []shoalapi.Verdict
	for _, service := range s.Services {
		if service.Verdict != nil && service.Verdict.Problem != "" {
			verdicts = append(verdicts, *service.Verdict)
		}
	}
	slices.SortFunc(verdicts, status.WorstFirst)

	var out strings.Builder
	add := func(level, problem string) {
		fmt.Fprintln(&out, progress.Wrap(level+": "+problem, "  "))
	}

	for _, name := range s.listMissed() {
		add("DOWN", name+" was removed: deploy the stack again, with or without that service")
	}

	for _, service := range s.Services {
		for _, route := range service.BlockedRoutes {
			add("DOWN", service.Name+": "+daemon.Printable(route))
		}
	}

	alerts := slices.Clone(s.Alerts)
	for _, v := range verdicts {
		isSame := func(a cluster.AlertStatus) bool { return a.Subject.ID == v.ID && a.Rule == v.Rule }
		if i := slices.IndexFunc(alerts, isSame); i >= 0 && v.State == shoalapi.StateFailing {
			// The alert's counts are up to a minute old, but after them it names the update before the errors.
			if _, advice, hasAdvice := strings.Cut(alerts[i].Why, "; "); hasAdvice {
				v.Cause += "; " + advice
			}
		}
		alerts = slices.DeleteFunc(alerts, isSame)

		level := "WARNING"
		if v.Health == shoalapi.HealthDown {
			level = "DOWN"
		}
		add(level, v.Name+" "+v.DescribeProblem())
	}

	for _, a := range alerts {
		if a.Why == "" || a.Subject.Kind == cluster.KindVolume { // the table of volumes has the solution
			add("ALERT", a.What)
		} else {
			add("ALERT", a.What+": "+a.Why)
		}
	}

	if out.Len() == 0 {
		return ""
	}
	return out.String() + "\n"
}

// describeOutage returns the error for a stack whose services do not all serve.
func (s *Status) describeOutage() error {
	var states []string
	byState := map[string][]string{}
	for _, service := range s.Services {
		if !service.IsDown && !isDown(service) {
			continue
		}

		state := shoalapi.StateDown
		if service.Verdict != nil {
			state = service.Verdict.State
		}
		if byState[state] == nil {
			states = append(states, state)
		}
		byState[state] = append(byState[state], service.Name)
	}

	for i, state := range states {
		states[i] = subjectWithVerb(byState[state], "is", "are") + " " + state
	}
	if missed := s.listMissed(); len(missed) > 0 {
		states = append(states, subjectWithVerb(missed, "was", "were")+" removed")
	}
	if blocked := s.listBlocked(); len(blocked) > 0 {
		states = append(states, subjectWithVerb(blocked, "has", "have")+" a route that responds with 503")
	}
	return fmt.Errorf("stack %s does not serve: %s", s.name, strings.Join(states, "; "))
}
