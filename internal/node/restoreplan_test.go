package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/volume/restic"
)

func TestChooseRecords(t *testing.T) {
	var files []restic.SwarmFile
	for i, id := range []string{"real", "real", "empty"} {
		files = append(files, restic.SwarmFile{Name: restic.RecordsFile, ID: fmt.Sprint("backup", i), SwarmID: id})
		files[i].At = time.Unix(int64(i), 0)
	}

	for _, tc := range []struct {
		swarm string
		end   time.Time
		want  string
	}{
		{"", time.Time{}, "several swarms"},
		{"re", time.Time{}, "backup1"},
		{"", time.Unix(1, 0), "backup0"},
		{"other", time.Time{}, "--swarm real"},
	} {
		if got, err := chooseRecords(files, tc.swarm, tc.end); !strings.Contains(fmt.Sprint(got.ID, err), tc.want) {
			t.Errorf("%+v: got %q, %v", tc, got.ID, err)
		}
	}
}

func TestOwnDisk(t *testing.T) {
	s := plantest.New(t)
	s.Node("a", func(n *cluster.Node) { n.Description.Hostname, n.Status.Addr = "db1", "192.0.2.1" })

	for address, want := range map[string]bool{
		t.TempDir():                     true,
		"sftp:root@DB1:/backups":        true,
		"s3:http://192.0.2.1:9000/b":    true,
		"sftp://root@[::1]:22//backups": true,
		"s3:https://s3.example.test/b":  false,
	} {
		if got := isOwnDisk(s.Store.Snapshot(), address); got != want {
			t.Errorf("%s: got %v, want %v", address, got, want)
		}
	}
}
