package volume

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestLostVolumesOfATaskComeBackFromOneMoment(t *testing.T) {
	at := time.Date(2020, 6, 30, 3, 0, 0, 0, time.UTC)
	backups := []cluster.Backup{
		{ID: "d1", VolumeID: "d", Volume: "data", At: at},
		{ID: "w1", VolumeID: "w", Volume: "wal", At: at},
		{ID: "d2", VolumeID: "d", Volume: "data", At: at.AddDate(0, 0, 1)},
	}
	known := []cluster.VolumeStatus{{ID: "d", Name: "data"}, {ID: "w", Name: "wal"}}
	for i := range known {
		known[i].UsedBy, known[i].Settings.Backup.Place = []string{"db.1"}, "far"
	}
	known[0].Backup = cluster.BackupState{Place: "far", ID: "d2", Saved: cluster.BackupOutcome{At: backups[2].At}}

	var isSlow atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, shoalapi.PathVolumes) {
			_ = json.NewEncoder(w).Encode(known)
		} else if isSlow.Load() && r.URL.Query().Get("id") == "" {
			http.Error(w, "deadline exceeded", http.StatusInternalServerError)
		} else {
			_ = json.NewEncoder(w).Encode(backups)
		}
	}))
	defer server.Close()

	api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer api.Close()

	for _, c := range []struct {
		isLost, isSlow bool
		id, want       string
	}{{true, false, "", "d1"}, {true, false, "d2", "d2"}, {false, false, "", "d2"}, {true, true, "", "d2"}} {
		var out strings.Builder
		cli, err := command.NewDockerCli(command.WithCombinedStreams(&out))
		if err != nil {
			t.Fatal(err)
		}

		known[0].Lost = c.isLost
		isSlow.Store(c.isSlow)
		b, err := findBackup(t.Context(), cliWithAPI{cli, api}, "far", &known[0], restoreOptions{id: c.id})
		isWarned := strings.Contains(out.String(), "newer backups of data")
		isUnsure := strings.Contains(out.String(), "cannot compare")
		if err != nil || b.ID != c.want || isWarned != (c.want == "d1") || isUnsure != c.isSlow {
			t.Errorf("%+v: got %q, %v with the output %q", c, b.ID, err, out.String())
		}
	}
}

type cliWithAPI struct {
	command.Cli
	api client.APIClient
}

func (c cliWithAPI) Client() client.APIClient { return c.api }
