package stack

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
)

// failedLeftovers is the code of failed revisions that was not rolled back because of its data, and that a later
// revision keeps. That revision's outcome records it. Otherwise it would look like drift once the revision is live, and
// the next deploy would undo it: it would start the old image on upgraded data.
type failedLeftovers struct {
	// code and pruned become [cluster.Outcome.KeptCode] and [cluster.Outcome.Pruned].
	code   map[string]string
	pruned []string
}

// carryLeftovers finds what a submission leaves of failed revisions, and takes that out of recorded, the specs of its
// revision. written has the specs that the services get.
func (s *submission) carryLeftovers(snap *store.Snapshot, h *drift.Report, written, recorded rollout.Specs) {
	s.carried = failedLeftovers{}
	if s.restore != nil {
		s.carried.code = maps.Clone(s.restore.Point.KeptCode)
	}

	for _, name := range slices.Sorted(maps.Keys(h.Services)) {
		known := h.Services[name]
		spec, exists := written[name]
		if known.WasPruned && !exists && drift.KeepsExistence(s.cause) {
			s.carried.pruned = append(s.carried.pruned, name)
			if _, isRecorded := recorded[name]; !isRecorded {
				recorded[name] = *known.Deployed
			}
		}

		own, isRecorded := recorded[name]
		if !known.KeptNewCode || !exists || !isRecorded || cluster.ImageOf(&spec) != cluster.ImageOf(known.Live) {
			continue
		}

		// A client passes the service's image on if the file names the same image as at the last deploy.
		if keepsOtherImage(snap, known.Live, &own) && !s.cause.GoesBack() {
			own = drift.WithImageOf(known.Deployed, &own)
			recorded[name] = own
			s.warnOfKeptCode(name)
		}

		// A revision records the versions of configs that its services get, also those that they have merely kept.
		if s.cause == transition.VariableChange {
			own = drift.WithProgramConfigsOf(known.Deployed, &own)
			recorded[name] = own
		}

		if !cluster.HasSameCode(&own, &spec) { // otherwise the revision has made the code its own
			if s.carried.code == nil {
				s.carried.code = map[string]string{}
			}
			s.carried.code[name] = cluster.CodeOf(&spec)
		}
	}
}

func (s *submission) warnOfKeptCode(service string) {
	s.report(check.FailedRevision, "%s keeps the code of a failed revision, which may have upgraded its data: "+
		"to take code and data back, see 'shoal stack history %s'", service, s.stack)
}
