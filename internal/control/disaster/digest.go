package disaster

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// restlessKinds change while a swarm merely runs. They are saved with the others, but call for no backup.
var restlessKinds = []cluster.Kind{
	cluster.KindTask, cluster.KindClaim, cluster.KindAudit, cluster.KindAlert, cluster.KindNotice, cluster.KindImage,
}

// DigestRecords returns a text that changes with everything that a user would miss after a restore.
func DigestRecords(snap *store.Snapshot) string {
	sum := sha256.New()
	for _, kind := range cluster.Kinds() {
		if slices.Contains(restlessKinds, kind) {
			continue
		}

		for o := range snap.OfKind(kind) {
			switch o := o.(type) {
			case *cluster.Volume: // each new task rewrites it
				fmt.Fprintln(sum, o.ID, o.Home, o.Epoch, o.Settings, len(o.Users))
			case *cluster.Certificate: // and each attempt this one
				if o.Issued() {
					fmt.Fprintln(sum, o.ID, o.NotAfter.Unix())
				}
			case *cluster.Session:
				fmt.Fprintln(sum, o.ID)
			case *cluster.Service: // after a restore, a step or a trial that had ended must not begin again
				fmt.Fprintln(sum, o.ID, o.Version.Index, o.HookWait != nil, o.Canary != nil)
			default:
				fmt.Fprintln(sum, kind, o.Key(), o.GetMeta().Version.Index)
			}
		}
	}

	for c := range store.ListPrefix[*cluster.Claim](snap, cluster.ClaimHostname("")) {
		fmt.Fprintln(sum, c.ID, c.OwnerName)
	}

	fmt.Fprintln(sum, DigestImages(snap))
	return fmt.Sprintf("%.12x", sum.Sum(nil))
}

// DigestImages returns a text that changes with the [NeededImages].
func DigestImages(snap *store.Snapshot) string {
	sum := sha256.New()
	for _, img := range NeededImages(snap) {
		fmt.Fprintln(sum, img.ID)
	}
	return fmt.Sprintf("%.12x", sum.Sum(nil))
}
