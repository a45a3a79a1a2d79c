package homes

import (
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// DescribeLosses returns, by the ID of each service that needs a lost volume, a clause such as "volume db is on node2,
// which is down". It is nil while no volume is lost.
func DescribeLosses(snap *store.Snapshot, now time.Time) (losses map[string]string) {
	for v := range store.List[*cluster.Volume](snap) {
		if !IsLost(snap, v) {
			continue
		}

		for _, p := range Problems(snap, v, now) {
			if p.Kind != cluster.VolumeLost {
				continue
			}
			if losses == nil {
				losses = map[string]string{}
			}
			for _, t := range Needs(snap, v) {
				losses[t.ServiceID], _, _ = strings.Cut(p.Text, ". ")
			}
		}
	}
	return losses
}
