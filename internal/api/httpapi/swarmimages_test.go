package httpapi_test

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster"
)

func TestSwarmImageRoutes(t *testing.T) {
	sw := apitest.NewSwarm(apitest.Manager)
	sw.Put(&cluster.Image{ID: "sha256:1", Names: []string{"swarm.alt/shop/web"}, Holders: []string{apitest.NodeID}})
	h := swarmHandler(sw)

	for _, c := range []struct {
		method, path, body string
		status             int
		want               string
	}{
		{"GET", "/images", "", 200, `"Reference":"swarm.alt/shop/web@sha256:1","Copies":1,"WantedCopies":1`},
		{"GET", "/images?stack=shop", "", 200, "sha256:1"},
		{"GET", "/images?stack=bank", "", 200, "[]"},
		{"POST", "/images", `{"Names":1}`, 400, "invalid JSON"},
		{"POST", "/images", `{}`, 400, "an image needs 1 to 64 names"},
		{"POST", "/images", `{"Names":["a"],"Parts":[{"Digest":"1"}]}`, 400, "invalid digest"},
		{"POST", "/swarm/backup/images", "", 200, "index.json"},
		{"POST", "/backups/gone/images", "", 404, "gone"},
	} {
		w := request(t, h, c.method, "/shoal/v1"+c.path, "application/json", c.body)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.want) {
			t.Errorf("%s %s: got %d %.300s, want %d with %s", c.method, c.path, w.Code, w.Body, c.status, c.want)
		}
	}
}
