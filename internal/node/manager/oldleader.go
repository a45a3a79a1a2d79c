package manager

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"path"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// maxCheckedSpec is how much of a service's spec a follower reads, in bytes. No leader takes a longer one.
const maxCheckedSpec = 4 << 20

// checkServiceLevel refuses to forward a service with a setting that some manager does not know. Were that the leader,
// it would store the setting and ignore it: a service would start without its migration. The body stays readable.
func checkServiceLevel(snap *store.Snapshot, r *http.Request) error {
	target := httpapi.WithoutVersion(r.URL.Path)
	isUpdate, _ := path.Match("/services/*/update", target)
	if !isUpdate && target != "/services/create" || snap.HasLevel(cluster.Level) {
		return nil
	}

	head, _ := io.ReadAll(io.LimitReader(r.Body, maxCheckedSpec))
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(head), r.Body))

	var spec swarm.ServiceSpec
	if snap.ManagersSupport(cluster.Level) || json.Unmarshal(head, &spec) != nil {
		return nil // the leader judges
	}

	before := &swarm.ServiceSpec{}
	if old, ok := snap.ServiceByName(spec.Name); ok {
		before = &old.Spec
	}
	if feature := cluster.FindAddedServiceFeature(before, &spec); feature.Level > 0 {
		return snap.CheckLevel(feature.Level, feature.Name)
	}
	return nil
}
