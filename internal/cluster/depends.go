package cluster

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// labelDependsOn is the service label that lists dependencies as SERVICE[:CONDITION], separated by commas. Services
// in the same stack go by their names in the stack file. The conditions are those of Compose; the default is
// service_started.
const labelDependsOn = "shoal.depends-on"

// LabelRestartsWith is the service label that lists, separated by commas, the dependencies whose restart includes the
// service. It stands for `restart: true` in depends_on.
const LabelRestartsWith = "shoal.restarts-with"

// RestartsWith returns the names in a spec's [LabelRestartsWith].
func RestartsWith(spec *swarm.ServiceSpec) []string {
	return strings.Fields(strings.ReplaceAll(spec.Labels[LabelRestartsWith], ",", " "))
}

// The conditions of a dependency.
const (
	ServiceStarted   = "service_started"                // its tasks have been started
	serviceHealthy   = "service_healthy"                // its tasks are running, which implies passing any health check
	ServiceCompleted = "service_completed_successfully" // its tasks have exited with code 0
)

// Dependency is a service that another waits for before its first tasks are started.
type Dependency struct {
	Service   string
	Condition string
}

// String formats the dependency for display. [Service.Met] stores the same form.
func (d Dependency) String() string {
	c := strings.ReplaceAll(strings.TrimPrefix(d.Condition, "service_"), "_", " ")
	return d.Service + " (" + c + ")"
}

// ParseDependencies parses [labelDependsOn]. It returns nil if the label is unset. Errors are InvalidArgument.
func ParseDependencies(labels map[string]string) ([]Dependency, error) {
	var out []Dependency
	text := labels[labelDependsOn]
	if text == "" {
		return nil, nil
	}

	for term := range strings.SplitSeq(text, ",") {
		name, condition, given := strings.Cut(strings.TrimSpace(term), ":")
		if !given {
			condition = ServiceStarted
		}

		switch {
		case name == "":
			return nil, invalidArgument("invalid label %s=%s: a service has no name", labelDependsOn, text)
		case condition != ServiceStarted && condition != serviceHealthy && condition != ServiceCompleted:
			return nil, invalidArgument("invalid label %s=%s: the condition %q of service %s is not one of %s, %s, %s",
				labelDependsOn, text, condition, name, ServiceStarted, serviceHealthy, ServiceCompleted)
		case slices.ContainsFunc(out, func(d Dependency) bool { return d.Service == name }):
			return nil, invalidArgument("invalid label %s=%s: service %s is named twice", labelDependsOn, text, name)
		}

		out = append(out, Dependency{name, condition})
	}

	return out, nil
}

// DropDependencies removes from a service's labels the dependencies on the services for which isDropped is true.
func DropDependencies(labels map[string]string, isDropped func(service string) bool) {
	terms := slices.DeleteFunc(strings.Split(labels[labelDependsOn], ","), func(term string) bool {
		service, _, _ := strings.Cut(strings.TrimSpace(term), ":")
		return service == "" || isDropped(service)
	})

	delete(labels, labelDependsOn)
	if len(terms) > 0 {
		labels[labelDependsOn] = strings.Join(terms, ",")
	}
}

func validateDependencies(s *swarm.ServiceSpec) error {
	_, err := ParseDependencies(s.Labels)
	return err
}

// MustComplete reports whether the dependency is met only by tasks that have exited.
func (d Dependency) MustComplete() bool { return d.Condition == ServiceCompleted }

// Dependencies returns the service's dependencies. An invalid label, which package control rejects, yields nil.
func (s *Service) Dependencies() []Dependency {
	all, err := ParseDependencies(s.Spec.Labels)
	if err != nil {
		return nil
	}
	return all
}

// UnmetDependencies returns the dependencies whose condition has never been met.
func (s *Service) UnmetDependencies() []Dependency {
	return slices.DeleteFunc(s.Dependencies(), func(d Dependency) bool { return slices.Contains(s.Met, d.String()) })
}

// DependsOn reports whether s has a dependency that may refer to the named service.
func (s *Service) DependsOn(name string) bool {
	return slices.ContainsFunc(s.Dependencies(), func(d Dependency) bool {
		return slices.Contains(d.CandidateNames(s.Spec.Labels), name)
	})
}

// CandidateNames returns the service names that d may refer to, given the dependent service's labels. The first one
// that exists applies.
func (d Dependency) CandidateNames(labels map[string]string) []string {
	if stack := labels[LabelStack]; stack != "" {
		return []string{stack + "_" + d.Service, d.Service}
	}
	return []string{d.Service}
}
