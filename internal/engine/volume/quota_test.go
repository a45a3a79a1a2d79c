package volume

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/volume"
)

// Quotas that work are tested in package keeper, on a kernel that has them.
func TestSizeIsRefused(t *testing.T) {
	s := openTestStore(t, t.TempDir())
	cases := map[string]map[string]string{
		`"ten"`:        {"size": "ten"},
		`"10"`:         {"size": "10"},
		`""`:           {"size": ""},
		"other option": {"size": "1G", "type": "tmpfs", "device": "tmpfs"},
	}
	if PrepareQuota(t.TempDir()) != nil {
		cases["prjquota"] = map[string]string{"size": "1G"}
	}

	for want, options := range cases {
		_, err := s.Create(t.Context(), volume.CreateRequest{Name: "db", DriverOpts: options})
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %s", options, err, want)
		}
		if empty, _ := isEmpty(s.dir); !empty {
			t.Errorf("%v has left files", options)
		}
	}
}
