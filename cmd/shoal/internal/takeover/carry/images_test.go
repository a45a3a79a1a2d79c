package carry

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
)

// imageEngine has images by ID, and reaches a registry that knows some names.
type imageEngine struct {
	client.APIClient
	images map[string]image.InspectResponse
	public []string
}

func (e imageEngine) ImageInspect(
	_ context.Context, id string, _ ...client.ImageInspectOption,
) (client.ImageInspectResult, error) {
	return client.ImageInspectResult{InspectResponse: e.images[id]}, nil
}

func (e imageEngine) DistributionInspect(
	_ context.Context, name string, _ client.DistributionInspectOptions,
) (r client.DistributionInspectResult, _ error) {
	if !slices.Contains(e.public, name) {
		return r, errdefs.ErrNotFound
	}

	return r, nil
}

func TestImageRoutes(t *testing.T) {
	old, other := "@sha256:"+strings.Repeat("1", 64), "@sha256:"+strings.Repeat("2", 64)
	images := map[string]image.InspectResponse{
		"pulled":   {RepoTags: []string{"pg:latest"}, RepoDigests: []string{"mirror.test/pg" + other, "pg" + old}},
		"arm":      {RepoDigests: []string{"pg" + old}},
		"built":    {RepoTags: []string{"pg:latest"}},
		"replaced": {},
		"built29":  {ID: old[1:], RepoTags: []string{"pg:latest"}, RepoDigests: []string{"pg" + old}},
		"pulled29": {ID: old[1:], RepoTags: []string{"pg:latest"}, RepoDigests: []string{"pg" + old},
			Identity: &image.Identity{Pull: make([]image.PullIdentity, 1)}},
	}

	for name, c := range map[string]struct {
		onA, onB string
		public   []string
		pinned   string
		keepsTag bool
		remarks  []string
	}{
		"the tag has moved on": {onA: "pulled", onB: "pulled", public: []string{"pg:latest", "pg" + old},
			pinned: "pg" + old},
		"two platforms": {onA: "pulled", onB: "arm", public: []string{"pg" + old}, pinned: "pg" + old},
		"the registry is down": {onA: "pulled", onB: "pulled",
			remarks: []string{"note db: no registry gives out its image"}},
		"built": {onA: "built", onB: "built", keepsTag: true, remarks: []string{"note db: its image is in no"}},
		"built under a public name": {onA: "built", onB: "built", public: []string{"pg:latest"},
			remarks: []string{"note"}},
		"built into containerd":  {onA: "built29", onB: "built29", keepsTag: true, remarks: []string{"note"}},
		"pulled into containerd": {onA: "pulled29", onB: "pulled29", remarks: []string{"note db: no registry"}},
		"built anew since":       {onA: "replaced", onB: "replaced", remarks: []string{"note"}},
		"two builds":             {onA: "built", onB: "replaced", keepsTag: true, remarks: []string{"note db: runs diff"}},
		"two versions": {onA: "pulled", onB: "replaced", public: []string{"pg:latest", "pg" + old}, keepsTag: true,
			remarks: []string{"risk db: runs different images on a and b, and would get the registry's pg:latest"}},
	} {
		t.Run(name, func(t *testing.T) {
			api := imageEngine{images: images, public: c.public}
			nodes := []*fleet.Node{{Name: "a", Docker: api}, {Name: "b", Docker: api}}
			subject := &carrier{fleet: &fleet.Fleet{Shoal: api, Nodes: nodes}}
			running := Image{Owner: "db", Name: "pg", IDs: map[string]string{"a": c.onA, "b": c.onB}}

			r, err := subject.findRoute(t.Context(), running, "")
			keepsTag := r.pinned == "" && r.keepsTag()
			if err != nil || r.pinned != c.pinned || keepsTag != c.keepsTag {
				t.Errorf("got %+v and %v, want it pinned to %q, keeping its tag: %v", r, err, c.pinned, c.keepsTag)
			}

			remarks, _ := subject.PlanImage(t.Context(), running, "")
			checkRemarks(t, remarks, c.remarks)
		})
	}
}
