package judge

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/compat/twin/history"
)

// Each function of this file that begins with "allow" is the rule of one entry of [Allowed].

func allowRollback(state *history.State, d Difference) bool {
	service := state.FindService(d.Fact.Service())
	if state.IsFixingBadRelease() {
		// What has gone back must change again, and what never changed need not.
		return d.Kind == NotRestarted || (d.Kind == Restarted && service.ChangedAt == state.BadReleaseAt)
	}
	if !state.IsInBadRelease() {
		return false
	}

	switch d.Kind {
	case Failed:
		return state.BadReleaseAt == state.Now() || startsFailingJob(state)
	case Restarted, NotRestarted, Renamed, Skipped:
		return state.BadReleaseAt == state.Now()
	case Started, LeftOpen: // the revision before runs where Docker has left a gap
		return state.FindLast("stop", "down") < state.BadReleaseAt
	case Stale, Extra: // it has its own mounts and its own container
		return service.ChangedAt == state.BadReleaseAt
	}
	return d.Kind == OtherRelease
}

func startsFailingJob(state *history.State) bool {
	verb, named := state.Step().Verb(), state.Step().Args()
	return (verb == "start" || verb == "restart") && slices.ContainsFunc(state.Current.Services,
		func(job *history.Service) bool {
			return job.Running().Options["job"] == "fails" && (len(named) == 0 || named[0] == job.Name)
		})
}

// imageVersion matches the part of a release that comes from the registry.
var imageVersion = regexp.MustCompile(`\+image\d+`)

func allowKeptBase(state *history.State, d Difference) bool {
	if d.Kind != OtherRelease || !state.FindService(d.Fact.Service()).Running().Has("build") {
		return false
	}
	return imageVersion.ReplaceAllString(d.Docker, "") == imageVersion.ReplaceAllString(d.Shoal, "")
}

func allowLastingRestore(state *history.State, d Difference) bool {
	return d.Kind == NotRevived && isInNamedVolume(state, d) && state.FindService(d.Fact.Service()).FormerNode != 0
}

func allowFollowingData(state *history.State, d Difference) bool {
	if d.Kind != Extra || !isInNamedVolume(state, d) || state.FindService(d.Fact.Service()).FormerNode == 0 {
		return false
	}

	deleted := state.FindLast("wipe-volume", "prune", "delete")
	return all(d.Marks, func(mark history.Mark) bool { return mark.Step() > deleted })
}

// allowWaitingForData does not cover a node on which the user has put data since.
func allowWaitingForData(state *history.State, d Difference) bool {
	if d.Kind != Stopped {
		return false
	}

	service := state.FindService(d.Fact.Service())
	hasVolume := slices.ContainsFunc(service.Mounts, history.Mount.IsNamedVolume)
	hasLostIt := hasVolume && slices.Contains(state.Lost, service.FormerNode)
	return hasLostIt && state.FindLast("fill-volume") < state.FindLast("lose")
}

func isInNamedVolume(state *history.State, d Difference) bool {
	mount, _ := state.FindService(d.Fact.Service()).Running().FindMount(d.Fact.Path())
	return mount.IsNamedVolume()
}

func allowLateEdit(state *history.State, d Difference) bool {
	service := state.FindService(d.Fact.Service())
	switch d.Kind {
	case Restarted:
		return state.HasDeliveredEdits(service)
	case Stale:
		// People edit a file and restart in order to apply it.
		return state.Step().Verb() != "restart" && all(d.Marks, func(mark history.Mark) bool {
			return slices.ContainsFunc(service.Pending, func(e history.Edit) bool { return e.Mark == mark })
		})
	case Extra:
		removal := history.Edit{Path: service.FindSource(d.Fact.Path()), IsRemoval: true}
		return state.Step().Verb() != "restart" && slices.Contains(service.Pending, removal)
	}
	return false
}

// allowDeployBeforeRestart covers the start by the deploy that the refusal advises.
func allowDeployBeforeRestart(state *history.State, d Difference) bool {
	service := state.FindService(d.Fact.Service())
	return d.Kind == Restarted && state.Step().Verb() == "restart" && service.MountsAny(service.Pending)
}

func allowConflict(state *history.State, d Difference) bool {
	if d.Kind != Refused {
		return false
	}

	// A write to a mounted file reaches it whatever its name.
	isWritten := func(edit history.Step) bool {
		return slices.ContainsFunc(state.Past, func(step history.Step) bool {
			if step.Verb() != "write" && step.Verb() != "delete" {
				return false
			}
			return step[2] == path.Base(edit[1]) || slices.ContainsFunc(state.FindService(step[1]).Mounts,
				func(m history.Mount) bool { return path.Clean(m.Source) == path.Clean(edit[1]) })
		})
	}
	return slices.ContainsFunc(state.Past, func(step history.Step) bool {
		return slices.Contains([]string{"edit", "touch", "remove"}, step.Verb()) && isWritten(step)
	})
}

func allowDataAfterRename(state *history.State, d Difference) bool {
	if d.Kind != Extra {
		return false
	}

	mount, isMounted := state.FindService(d.Fact.Service()).Running().FindMount(d.Fact.Path())
	return isMounted && !mount.IsRelative() && areOlder(d.Marks, state.FindLast("rename"))
}

func allowRefusedSharing(state *history.State, d Difference) bool {
	leaves := func(m history.Mount) bool { return strings.HasPrefix(m.Source, "../") }
	return d.Kind == Refused && len(state.Projects) > 1 && slices.ContainsFunc(state.Services(),
		func(service *history.Service) bool { return slices.ContainsFunc(service.Mounts, leaves) })
}

func allowKeptContainer(state *history.State, d Difference) bool {
	service := state.FindService(d.Fact.Service())
	if service == nil || service.ChangedAt == service.DeployedAt {
		return false
	}

	if d.Kind == NotRestarted {
		return service.DeployedAt == state.Now()
	}

	isOwn := history.IsWithin(d.Fact.Path(), history.OwnFolder)
	isOfKeptContainer := func(mark history.Mark) bool {
		return max(service.ChangedAt, state.FindLast("down")) < mark.Step() && mark.Step() < service.DeployedAt
	}
	return d.Kind == Extra && isOwn && all(d.Marks, isOfKeptContainer)
}

func allowKeptAnonymousVolume(state *history.State, d Difference) bool {
	return d.Kind == Extra && isInAnonymousVolume(state, d) && areOlder(d.Marks, state.FindLast("down"))
}

func isInAnonymousVolume(state *history.State, d Difference) bool {
	mount, isMounted := state.FindService(d.Fact.Service()).Running().FindMount(d.Fact.Path())
	return isMounted && mount.Source == ""
}

func allowRefusedOneOff(state *history.State, d Difference) bool {
	isChanged := func(s *history.Service) bool {
		return s.Options["release"] != s.Running().Options["release"] || s.MountsAny(s.Pending)
	}
	return d.Kind == Refused && state.Step().Verb() == "run" && slices.ContainsFunc(state.Services(), isChanged)
}

func allowVolumesInOneOff(state *history.State, d Difference) bool {
	isOneOff := d.Fact.Subject() != d.Fact.Service()
	isFromOneOff := func(mark history.Mark) bool { return !mark.IsWork() && state.Past[mark.Step()-1].Verb() == "run" }
	return d.Kind == Extra && isInAnonymousVolume(state, d) && (isOneOff || all(d.Marks, isFromOneOff))
}

func allowDataInClone(state *history.State, d Difference) bool {
	if d.Kind != Extra || state.FindService(d.Fact.Service()).FindSource(d.Fact.Path()) == "" {
		return false
	}

	isDeleted := state.HasRemoved(state.FindService(d.Fact.Service()).FindSource(d.Fact.Path()))
	return !isDeleted && areOlder(d.Marks, state.FindLast("clone"))
}

func allowFinishedJob(state *history.State, d Difference) bool {
	if d.Kind != Skipped {
		return false
	}

	job, since := state.FindService(d.Fact.Service()), state.ListVerbsSinceUp()
	waitsForIt := func(s *history.Service) bool { return s.Running().Options["needs"] == job.Name }
	switch verb := state.Step().Verb(); {
	case slices.Contains(state.Step().Args(), job.Name):
		return false
	case verb == "start", verb == "restart":
		return job.DeployedAt > 0 && slices.ContainsFunc(state.Services(), waitsForIt)
	case verb != "up":
		return job.DeployedAt > 0
	}

	hasNewImage := slices.Contains(since, "pull") || (job.Has("build") && slices.Contains(since, "edit"))
	return job.ChangedAt < state.Now() && !hasNewImage && !slices.Contains(since, "down")
}

func allowLastingStop(state *history.State, d Difference) bool {
	if d.Kind != Stopped || state.Step().Verb() != "reboot" {
		return false
	}

	isAfterStop := state.FindLast("stop") > state.FindLast("up", "start", "restart")
	return isAfterStop && state.FindService(d.Fact.Service()).Running().Options["restart"] == "always"
}

// allowHealing does not cover restart: "no", with which the user has asked to keep the process.
func allowHealing(state *history.State, d Difference) bool {
	if d.Kind != Restarted || !slices.Equal(state.Step(), history.Step{"sicken", d.Fact.Service()}) {
		return false
	}
	return state.FindService(d.Fact.Service()).Running().Options["restart"] != "no"
}

// areOlder reports whether all marks were written before a step.
func areOlder(marks []history.Mark, step int) bool {
	return all(marks, func(mark history.Mark) bool { return mark.Step() < step })
}

func all[T any](values []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(values, func(v T) bool { return !holds(v) })
}
