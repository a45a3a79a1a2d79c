package control

import (
	"context"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// serviceWarnings tells the user which settings of a service that was just created or updated do less than they say,
// or put its data at risk. old is nil for a new service.
func serviceWarnings(ctx context.Context, snap *store.Snapshot, s, old *cluster.Service) []string {
	view := visible.To(ctx)
	return slices.Concat(policyWarnings(snap, s, old), EdgeWarnings(view, snap, s),
		labelWarnings(s), fieldWarnings(s),
		dataWarnings(view, snap, s, old), copyWarnings(snap, s, old), riskWarnings(snap, s, old),
		dnsWarnings(snap, s), addressWarnings(s), composeModeWarnings(s, old),
		tagWarnings(s), canaryWarnings(snap, s, old), newDatabaseWarnings(snap, s, old), roomWarnings(snap, s),
		unsupportedLimitWarnings(snap, s), hiddenHostWarnings(view, snap, s, old))
}

// copyWarnings returns those of [homes.Warnings] that the change brings about, and tells of replication that it ends.
func copyWarnings(snap *store.Snapshot, s, old *cluster.Service) []string {
	if old == nil {
		return homes.Warnings(snap, s)
	}

	warnings := slices.DeleteFunc(homes.Warnings(snap, s), strlist.Among(homes.Warnings(snap, old)))
	return append(warnings, homes.WarnOfEndedReplication(snap, s, old)...)
}

// newDatabaseWarnings returns those of [OpenDatabaseWarnings] that the change brings about.
func newDatabaseWarnings(snap *store.Snapshot, s, old *cluster.Service) []string {
	if old == nil {
		return OpenDatabaseWarnings(snap, s)
	}
	return slices.DeleteFunc(OpenDatabaseWarnings(snap, s), strlist.Among(OpenDatabaseWarnings(snap, old)))
}

// roomWarnings tells of an update that is going to wait for room.
func roomWarnings(snap *store.Snapshot, s *cluster.Service) []string {
	tasks, obstacle := service.ForecastRoom(snap, s)
	if tasks == 0 {
		return nil
	}

	return []string{fmt.Sprintf("the update of service %s will wait, and keep %d old %s running, "+
		"until a new one has room: %s", s.Spec.Name, tasks, text.Plural(tasks, "task"), obstacle)}
}

// riskWarnings tells what the service's update order and a change of its replicas mean for its data.
func riskWarnings(snap *store.Snapshot, s, old *cluster.Service) (warnings []string) {
	var before uint64
	if old != nil {
		before = old.Replicas()
	}

	risks := slices.Concat(homes.OrderRisks(snap, s), homes.ScalingRisks(snap, s, before))
	if old == nil || !cluster.AllowsOverlap(&old.Spec) || !cluster.SameTemplate(&old.Spec, &s.Spec) {
		risks = append(risks, homes.OverlapRisks(s)...)
	}

	sharesFiles := false
	if cluster.IsComposeMode(s.Spec.Labels) && homes.HasVolumes(&s.Spec.TaskTemplate) {
		// Replicas can also begin to share without scaling, as when they get a volume.
		data := homes.Load(snap)
		sharesFiles = data.SharesFiles(s) && homes.HasCommonVolume(s)
		if sharesFiles && (old == nil || !slices.Equal(data.WriterRisks(old), data.WriterRisks(s))) {
			risks = append(risks, data.WriterRisks(s)...)
		}
	}

	for _, risk := range slices.Compact(risks) {
		warnings = append(warnings, risk.String())
	}

	beginsAutoscaling := cluster.Autoscales(&s.Spec) && (old == nil || !cluster.Autoscales(&old.Spec))
	if beginsAutoscaling && homes.KeepsLowestSlots(snap, s) && !sharesFiles {
		warnings = append(warnings, fmt.Sprintf("autoscaling %s starts tasks with an empty volume, "+
			"and leaves their data unused when it scales down", s.Spec.Name))
	}

	return warnings
}

// addressWarnings names the labels for single ports that may leave a port open on more addresses than the user meant.
func addressWarnings(s *cluster.Service) (warnings []string) {
	publishing, _ := cluster.PortPublishingOf(s.Spec.Labels) // validated with the spec
	_, unused := publishing.PortLabels(endpointSpec(s.Spec).Ports)
	for _, label := range unused {
		warnings = append(warnings, fmt.Sprintf("label %s names no published port of service %s", label, s.Spec.Name))
	}
	return warnings
}
