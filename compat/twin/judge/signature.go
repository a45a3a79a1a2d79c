package judge

import (
	"fmt"
	"path"
	"slices"

	"shoal.dev/shoal/compat/twin/history"
)

// sign returns the signature of a difference, such as "lost in a ./ file after up". It has no names and no numbers,
// so it stays the same while a history shrinks.
func sign(state *history.State, d Difference) string {
	service := state.FindService(d.Fact.Service())
	occasion := describeOccasion(state, d)
	switch {
	case service == nil:
		return fmt.Sprintf("%s at %s", d.Kind, occasion)
	case d.Kind.isOfFile() && isMountedTwice(state, service.FindSource(d.Fact.Path())):
		return fmt.Sprintf("%s in a shared ./ path", d.Kind) // any step can show that two mounts do not share it
	case d.Kind.isOfFile():
		return fmt.Sprintf("%s in %s after %s", d.Kind, describePlace(service, d.Fact.Path()), occasion)
	}
	return fmt.Sprintf("%s: %s after %s", d.Kind, describeService(service), occasion)
}

func describeService(service *history.Service) string {
	switch running := service.Running(); {
	case running.Has("job"):
		return "a job"
	case running.Has("profile"):
		return "a service of a profile"
	}
	return "a service"
}

// describePlace says where a container's file is stored.
func describePlace(service *history.Service, file string) string {
	mount, isMounted := service.Running().FindMount(file)
	switch {
	case !isMounted:
		return "the container"
	case mount.IsHostFolder():
		return "a host folder"
	case mount.IsNamedVolume():
		return "a named volume"
	case !mount.IsRelative():
		return "an anonymous volume"
	case file == mount.Target:
		return "a ./ file"
	}
	return "a ./ folder"
}

// isMountedTwice reports whether several mounts have a file of the user's.
func isMountedTwice(state *history.State, source string) bool {
	count := 0
	for _, service := range state.Services() {
		for _, mount := range service.Running().Mounts {
			if mount.IsRelative() && history.IsWithin(source, path.Join(service.Project.Name, mount.Source)) {
				count++
			}
		}
	}
	return count > 1
}

// describeOccasion returns the latest step's verb. An up has many occasions, so it gets a closer description.
func describeOccasion(state *history.State, d Difference) string {
	occasion := state.Step().Verb()
	if occasion == "up" {
		occasion = describeUp(state, d)
	}
	if state.IsSwarm {
		occasion += " in Swarm"
	}
	return occasion
}

func describeUp(state *history.State, d Difference) string {
	since := state.ListVerbsSinceUp()
	for _, verb := range []string{"rename", "clone", "move-folder", "wipe-volume", "fill-volume", "down"} {
		if slices.Contains(since, verb) {
			return verb + " and up"
		}
	}

	switch {
	case state.BadReleaseAt == state.Now():
		return "a bad release"
	case since == nil:
		return "the first up"
	case state.Current != state.Projects[0]:
		return "the up of a second project"
	case d.Kind == OtherRelease && state.FindLast("push") > 0:
		return "push and up"
	case d.Kind.isOfFile() && state.HasDeliveredEdits(state.FindService(d.Fact.Service())):
		return "edit and up"
	case state.IsFixingBadRelease():
		return "the fix of a bad release"
	}
	return "up"
}
