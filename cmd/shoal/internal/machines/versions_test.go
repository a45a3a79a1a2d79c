package machines

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/release"
)

// cliOfManager returns a CLI that prints to out, and whose manager responds with what respond returns for a path.
func cliOfManager(t *testing.T, out io.Writer, respond func(path string) any) managerCli {
	t.Helper()
	manager := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(respond(r.URL.Path))
	}))
	t.Cleanup(manager.Close)

	api, err := client.New(client.WithHost("tcp://"+manager.Listener.Addr().String()),
		client.WithAPIVersion(client.MaxAPIVersion))
	if err != nil {
		t.Fatal(err)
	}

	cli, err := command.NewDockerCli(command.WithCombinedStreams(out))
	if err != nil {
		t.Fatal(err)
	}

	return managerCli{cli, api}
}

func nodeOfVersion(name string, role swarm.NodeRole, version string) (n swarm.Node) {
	n.ID, n.Spec.Role, n.Status.State = name, role, swarm.NodeStateReady
	n.Description.Engine.EngineVersion = version
	return n
}

func TestCheckVersions(t *testing.T) {
	for version, isRefused := range map[string]bool{
		"0.1.0-dev.1310+c7b18bf9": true,
		"0.6.0":                   true,
		"0.7.0-dev.4+dd0e3492":    true,
		"0.7.0":                   false,
		"0.8.0-dev.0+3b1357d3":    false,
		"":                        false,
	} {
		err := checkVersions([]swarm.Node{nodeOfVersion("a", swarm.NodeRoleWorker, version)})
		if (err != nil) != isRefused {
			t.Errorf("%q: got %v, want a refusal: %t", version, err, isRefused)
		}
	}
}

func TestUpgradeOfOneNodeIsRefusedForAnOldNodeThatIsDown(t *testing.T) {
	manager := nodeOfVersion("boss", swarm.NodeRoleManager, cluster.PreviousRelease)
	away := nodeOfVersion("away", swarm.NodeRoleWorker, "0.6.0")
	away.Status.State = swarm.NodeStateDown

	cli := cliOfManager(t, io.Discard, func(path string) any {
		switch {
		case strings.HasSuffix(path, "/nodes"):
			return []swarm.Node{manager, away}
		case !strings.HasSuffix(path, "/nodes/boss"):
			t.Errorf("got a request for %s, want none after the refusal", path)
		}
		return manager
	})

	err := (&upgradeRun{cli: cli, timeout: time.Minute}).run(t.Context(), []string{"boss"})
	for _, want := range []string{"away (0.6.0, down)", "with the client of 0.7.0", nothingChanged} {
		wantResult(t, "upgrade", "", err, want)
	}
}

func TestOnlyThePreviousReleaseIsInstalled(t *testing.T) {
	outcomes := map[string]string{"0.6.0": "version 0.6.0 is too old", cluster.PreviousRelease: "opened"}
	for version, want := range outcomes {
		archive := filepath.Join(t.TempDir(), release.FileName(version, "amd64", release.Archive))
		if err := os.WriteFile(archive, nil, 0o644); err != nil {
			t.Fatal(err)
		}

		_, err := openSource(archive, io.Discard)
		wantResult(t, version, "opened", err, want)
	}
}

func TestManagerGoesBackOnlyUntilTheUpgradeIsFinished(t *testing.T) {
	for _, tc := range []struct {
		role      swarm.NodeRole
		level     int
		version   string
		isRefused bool
	}{
		{swarm.NodeRoleManager, cluster.PreviousLevel, cluster.PreviousRelease, false},
		{swarm.NodeRoleManager, cluster.Level, cluster.PreviousRelease, true},
		{swarm.NodeRoleManager, cluster.Level, release.Version(), false},
		{swarm.NodeRoleWorker, cluster.Level, cluster.PreviousRelease, false},
	} {
		cli := cliOfManager(t, io.Discard, func(string) any { return shoalapi.LevelCheck{Level: tc.level} })
		u := &upgradeRun{cli: cli, source: &source{version: tc.version}}
		nodes := []swarm.Node{nodeOfVersion("a", tc.role, release.Version())}
		if err := u.checkWayBack(t.Context(), nodes); (err != nil) != tc.isRefused {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}

func TestPredatesRelease(t *testing.T) {
	for _, tc := range []struct {
		version, client string
		want            bool
	}{
		{"0.7.1", "0.8.0", true},
		{"0.8.0-dev.0+3b1357d3", "0.8.0", true},
		{"0.8.0-dev.0+3b1357d3", "0.8.0-dev.9+ffb6b74c", true},
		{"0.8.0-dev.9+ffb6b74c", "0.8.0-dev.9+ffb6b74c", false},
		{"0.8.0", "0.8.1", false},
	} {
		if got := predatesRelease(tc.version, tc.client); got != tc.want {
			t.Errorf("%+v: got %t", tc, got)
		}
	}
}

func TestUpgradeWaitsForRollouts(t *testing.T) {
	var service swarm.Service
	service.Spec.Labels = map[string]string{cluster.LabelStack: "shop"}

	var out strings.Builder
	var looksLeft atomic.Int32
	cli := cliOfManager(t, &out, func(path string) any {
		if strings.HasSuffix(path, "/services") {
			return []swarm.Service{service, service, {}}
		}

		revisions := make([]shoalapi.StackRevision, 2)
		revisions[0].State, revisions[1].State = cluster.RevisionLive, cluster.RevisionFailed
		if looksLeft.Add(-1) > 0 {
			revisions[1].State = cluster.RevisionRolling
		}
		return shoalapi.Stack{Revisions: revisions}
	})

	await := func(ctx context.Context, looks int32, versions ...string) error {
		u := &upgradeRun{cli: cli, swarm: &swarmView{api: cli.api}}
		for _, version := range versions {
			u.swarm.nodes = append(u.swarm.nodes, nodeOfVersion(version, swarm.NodeRoleManager, version))
		}

		out.Reset()
		looksLeft.Store(looks)
		return u.awaitRollouts(ctx)
	}

	const want = "Waiting for the deploy of shop to end.\n"
	if err := await(t.Context(), 3, "0.7.0", "0.7.0"); err != nil || out.String() != want || looksLeft.Load() != 0 {
		t.Errorf("got %q and %v with %d looks left, want %q and none", &out, err, looksLeft.Load(), want)
	}

	if err := await(t.Context(), 3, "0.7.0", "0.8.0"); err != nil || out.Len() > 0 {
		t.Errorf("with mixed managers, got %q and %v, want no wait", &out, err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	wantResult(t, "an endless deploy", "", await(ctx, 1e6, "0.7.0"), "see: shoal status shop")
}
