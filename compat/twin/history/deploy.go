package history

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// deploy notes what an up gives to the services that it includes.
func (s *State) deploy(named []string) error {
	if err := s.checkProject(); err != nil {
		return err
	}
	if s.IsSwarm && len(named) > 0 {
		return errors.New("a stack is deployed as a whole")
	}

	included := s.listIncluded(named)
	for _, service := range included {
		if service.DeployedAt == 0 || !service.hasSameContainers(service.Deployed) {
			service.ChangedAt = s.Now()
		}

		if former := service.Deployed.Options["node"]; former != service.Options["node"] {
			service.FormerNode, _ = strconv.Atoi(former) // 0 if it had none
		}

		service.Deployed, service.DeployedAt = service.clone(), s.Now()
		service.Delivered = service.Pending
	}

	fails := func(v *Service) bool { return v.Deployed.Has("broken") || v.Deployed.Options["job"] == "fails" }
	if !s.IsSwarm && slices.ContainsFunc(s.Current.Services, fails) {
		s.BadReleaseAt = s.Now()
		return nil
	}

	for _, service := range included {
		service.Pending = nil
	}
	return nil
}

// checkProject returns an error if the current project cannot be deployed, or if the result would be left to chance.
func (s *State) checkProject() error {
	if len(s.Current.Services) == 0 {
		return errors.New("the project has no service")
	}

	for i, service := range s.Current.Services {
		isNeeded := func(other *Service) bool { return other.Name == service.Options["needs"] }
		if service.Has("needs") && !slices.ContainsFunc(s.Current.Services[:i], isNeeded) {
			return fmt.Errorf("%s needs a service that is not defined before it", service.Name)
		}
		if service.Has("node") && !s.isValidArg("NODE", service.Options["node"]) {
			return fmt.Errorf("the node of %s does not exist", service.Name)
		}

		if s.isPlacedByChance(service.Definition) && len(service.Mounts) > 0 {
			return fmt.Errorf("%s has a mount and no node, so its files depend on where Docker places it", service.Name)
		}
	}
	return nil
}

func (s *State) isPlacedByChance(d Definition) bool {
	return s.IsSwarm && s.Nodes > 1 && !d.Has("node") && !d.Has("global") && !d.Has("spread")
}

// RunsByChance reports whether a service runs only if Swarm has happened to place it on the node that is left.
func (s *State) RunsByChance(service *Service) bool {
	return s.isPlacedByChance(service.Running()) && !s.HasQuorum()
}

// MovesByChance reports whether the latest step restarts a service only if Swarm has happened to place it on a node.
func (s *State) MovesByChance(service *Service) bool {
	concernsNode := slices.Contains([]string{"lose", "drain", "revive"}, s.Step().Verb())
	return concernsNode && s.isPlacedByChance(service.Running())
}

// listIncluded returns the services that Compose starts for an up: the named ones and what they need, or else all
// without a profile.
func (s *State) listIncluded(named []string) (included []*Service) {
	if len(named) == 0 {
		return slices.DeleteFunc(slices.Clone(s.Current.Services), func(v *Service) bool { return v.Has("profile") })
	}

	for service := s.FindService(named[0]); service != nil; service = s.FindService(service.Options["needs"]) {
		included = append(included, service)
	}
	return included
}

// IsInBadRelease reports whether the last up has left a service that fails.
func (s *State) IsInBadRelease() bool {
	return s.BadReleaseAt > 0 && s.BadReleaseAt == s.FindLast("up")
}

// IsFixingBadRelease reports whether the latest step is the first sound up after a bad release.
func (s *State) IsFixingBadRelease() bool {
	if s.Step().Verb() != "up" || s.BadReleaseAt == 0 || s.IsInBadRelease() {
		return false
	}

	between := s.Past[s.BadReleaseAt : s.Now()-1]
	return !slices.ContainsFunc(between, func(step Step) bool { return step.Verb() == "up" })
}

// ListVerbsSinceUp returns the verbs of the steps between the latest one and the last up before it, or nil if there
// was no such up.
func (s *State) ListVerbsSinceUp() []string {
	since := []string{}
	for _, step := range slices.Backward(s.Past[:s.Now()-1]) {
		if step.Verb() == "up" {
			return since
		}
		since = append(since, step.Verb())
	}
	return nil
}

// HasDeliveredEdits reports whether the latest step is an up that gives a service other files of the user than before.
func (s *State) HasDeliveredEdits(service *Service) bool {
	return service.DeployedAt == s.Now() && service.MountsAny(service.Delivered)
}
