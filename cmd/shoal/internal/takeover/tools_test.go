package takeover

import (
	"strings"
	"testing"
)

func TestThePlanNamesTools(t *testing.T) {
	for _, tc := range []struct{ image, binds, want string }{
		{"traefik:3@sha256:0", "/run/docker.sock", "gets Shoal's /run/docker.sock"},
		{"r:5000/own", "/var/lib/docker/containers", "containers; see 'shoal docs scripts'"},
		{"google/cadvisor", "/ /var/run", "only after 'shoal up --as-docker'; see"},
		{"google/cadvisor", "/var/run /var/run/docker.sock", "docker.sock; see"},
		{"own", "/run/containerd/containerd.sock", "none of Shoal's containers"},
		{"own", "/srv /var/lib/dockerish /var/lib/docker/volumes/v", ""},
	} {
		m := new(member)
		m.Image.Name = tc.image
		for source := range strings.FieldsSeq(tc.binds) {
			m.links = append(m.links, link{kind: linkBind, name: source})
		}

		var got string
		for _, r := range describeTool(m) {
			got += r.Text
		}
		if !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%s with %s: %q, want %q", tc.image, tc.binds, got, tc.want)
		}
	}
}
