package limitations

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/datasafety"
	"shoal.dev/shoal/internal/control/stack/rollout"
)

// LastingCauses has the limitation for each reason for which data gets no checkpoint in any release.
var LastingCauses = map[string]Cause{
	datasafety.WhyHostFolder:  causeHostFolder,
	datasafety.WhyOtherSystem: causeOtherSystem,
	datasafety.WhyTurnedOff:   causeCheckpointsOff,
	datasafety.WhyNoLabel:     causeSwarmMode,
}

// checkData finds the data that no undo takes back. A failed release that has changed such data also stays.
func (v *survey) checkData(specs rollout.Specs) {
	for _, s := range v.services {
		for source, why := range datasafety.ListUntrackedData(v.before, &s.Spec) {
			// Only its node knows the options of an external volume. The note on the checkpoint names it.
			driver := control.ListDeclaredVolumes(s.Spec)[source]
			if why == datasafety.WhyHostFolder || cmp.Or(driver.Name, "local") != "local" || len(driver.Options) > 0 {
				v.add(LastingCauses[why], source, v.listPromisesOnData(s.Spec.Name)...)
			}
		}
	}

	takesDefaults := rollout.HasComposeMode(specs)
	for _, w := range datasafety.ListWrittenVolumes(v.before, v.stack, specs) {
		v.checkVolume(w, takesDefaults)
	}
}

// listPromisesOnData returns what is lost if data to which the named services write has no checkpoint.
func (v *survey) listPromisesOnData(writers ...string) []shoalapi.Promise {
	mayStay := func(s *cluster.Service) bool { return slices.Contains(writers, s.Spec.Name) && datasafety.MayStay(s) }
	if slices.ContainsFunc(v.servers, mayStay) {
		return []shoalapi.Promise{autoRollback, undoOfData}
	}
	return []shoalapi.Promise{undoOfData}
}

func (v *survey) checkVolume(w *datasafety.WrittenVolume, takesDefaults bool) {
	// The label shoal.data=any declares a cache.
	writers := slices.DeleteFunc(slices.Clone(v.services), func(s *cluster.Service) bool {
		return !slices.Contains(w.Services, s.Spec.Name) || s.DataPolicy(v.after.Swarm()) == cluster.DataAny
	})
	if len(writers) == 0 || datasafety.IsOtherFileSystem(v.before, v.stack, w.Name) {
		return
	}

	promises := v.listPromisesOnData(w.Services...)
	isTracked := len(w.Records) > 0 ||
		slices.ContainsFunc(writers, func(s *cluster.Service) bool { return s.FollowsData(v.after.Swarm()) })
	switch {
	case !isTracked && writers[0].Spec.Mode.Global != nil:
		v.add(causeGlobalVolume, w.Name, promises...)
		return
	case !isTracked:
		v.add(causeUntrackedVolume, w.Name, promises...)
		return
	}

	records := w.Records
	if len(records) == 0 { // no task has run with the volume yet
		records = []*cluster.Volume{{}}
	}

	for _, record := range records {
		switch w.FindWhyNever(record, takesDefaults) {
		case datasafety.WhyTurnedOff:
			v.add(causeCheckpointsOff, w.Name, promises...)
		case datasafety.WhyNoLabel:
			v.add(causeSwarmMode, w.Name, undoOfData)
		}
	}
}
