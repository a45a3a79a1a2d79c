package machines

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/mod/semver"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/text"
)

func isVersion(s string) bool { return s == latest || semver.IsValid("v"+strings.TrimPrefix(s, "v")) }

func isDowngrade(from, to string) bool { return semver.Compare("v"+to, "v"+from) < 0 }

func downgradeError(name, from, to string) error {
	return fmt.Errorf("%s runs %s, which is newer than %s\nUse a newer client, or --downgrade", name, from, to)
}

// checkInstallable returns an error for a version that is older than [cluster.PreviousRelease].
func checkInstallable(version string) error {
	if isDowngrade(cluster.PreviousRelease, version) {
		return fmt.Errorf("version %s is too old: this client installs %s or later", version, cluster.PreviousRelease)
	}
	return nil
}

// checkVersions returns an error if a node is older than [cluster.PreviousRelease]. A node that is down counts
// too, because upgraded managers would refuse it when it comes back.
//
// The API shows a node's version, but not its level. A development build counts as the release before it.
func checkVersions(nodes []swarm.Node) error {
	var old []string
	for _, n := range nodes {
		version := nodeVersion(n) // empty until the node has connected
		if version != "" && isDowngrade(cluster.PreviousRelease, version) {
			old = append(old, fmt.Sprintf("  %s (%s, %s)", nodeName(n), version, n.Status.State))
		}
	}
	if len(old) == 0 {
		return nil
	}

	return fmt.Errorf("every node must run %[1]s or later, but the swarm has %[2]s:\n%[3]s\n"+
		"First run 'shoal upgrade' with the client of %[1]s, and remove nodes that are gone.\n"+
		"Or stop Shoal on all nodes, and then install this version on each.\n"+
		"Guide: shoal docs upgrading",
		cluster.PreviousRelease, text.Count(len(old), "older node"), strings.Join(old, "\n"))
}

// checkWayBack refuses to give a manager the previous release once the upgrade is finished. The installer would not
// undo that: such a daemon responds at first, and exits when it has read the cluster state.
func (u *upgradeRun) checkWayBack(ctx context.Context, nodes []swarm.Node) error {
	managers := slices.DeleteFunc(slices.Clone(nodes), func(n swarm.Node) bool { return !isManager(n) })
	if len(managers) == 0 || !predatesRelease(u.source.version, release.Version()) {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var check shoalapi.LevelCheck
	_, err := daemon.DoJSON(ctx, u.cli, http.MethodGet, shoalapi.PathLevel, daemon.MaxShortResponse, &check)
	if err != nil || check.Level <= cluster.PreviousLevel {
		return err
	}

	return fmt.Errorf("the upgrade is finished, so version %s cannot manage this swarm\n"+
		"Only workers can go back: name them, and leave out %s",
		u.source.version, strings.Join(nodeNames(managers), ", "))
}

// predatesRelease reports whether version may lack the level of the client's release. That includes an earlier
// development build of that release, such as 0.8.0-dev.0, which is the last commit of 0.7.0.
func predatesRelease(version, client string) bool {
	first := strings.TrimPrefix(semver.MajorMinor("v"+client), "v") + ".0"
	return isDowngrade(client, version) && isDowngrade(first, version)
}
