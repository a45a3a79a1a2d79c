package machines

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/encrypt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/release"
)

// firstWithLevel holds the first release that supports each feature level. Every release with files supports level 3.
// A development build before that release may lack the level, or a part of it.
var firstWithLevel = map[int]string{
	cluster.Level4: "0.3.0",
	cluster.Level5: "0.4.0",
	cluster.Level6: "0.5.0",
	cluster.Level7: "0.6.0",
	cluster.Level8: "0.7.0",
}

// featureLevel returns the highest level that the source's version supports, of those that this client knows.
func (s *source) featureLevel() int {
	if !isDowngrade(release.Version(), s.version) { // this client's level may have no release yet
		return cluster.Level
	}

	highest := cluster.Level3
	for level, first := range firstWithLevel {
		if !isDowngrade(first, s.version) {
			highest = max(highest, level)
		}
	}
	return highest
}

func (s *source) supportsLevel4() bool { return s.featureLevel() >= cluster.Level4 }

// checkWayBack refuses to give a manager a version that cannot read the swarm's records. The installer would not undo
// that: such a daemon responds at first, and exits when it has read them.
func (u *upgradeRun) checkWayBack(ctx context.Context, nodes []swarm.Node) error {
	managers := slices.DeleteFunc(slices.Clone(nodes), func(n swarm.Node) bool { return !isManager(n) })
	if len(managers) == 0 || u.source.featureLevel() >= cluster.Level {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var check shoalapi.LevelCheck
	path := fmt.Sprint(shoalapi.PathLevel, "?needs=", cluster.Level4)
	_, err := daemon.DoJSON(ctx, u.cli, http.MethodGet, path, daemon.MaxShortResponse, &check)
	if daemon.LacksRoute(err) { // a manager that old runs in no swarm of level 4
		return nil
	}
	if err != nil || check.Level <= u.source.featureLevel() {
		return err
	}

	return fmt.Errorf("version %s cannot manage a swarm of feature level %d\n"+
		"Only workers can go back: name them, and leave out %s",
		u.source.version, check.Level, strings.Join(nodeNames(managers), ", "))
}

// warnOfOlderPlainText warns of public addresses in a swarm whose manager is too old to encrypt it, or to say so.
func (u *upRun) warnOfOlderPlainText() {
	isPublic := func(n swarm.Node) bool {
		a, _ := netip.ParseAddr(n.Status.Addr)
		return cluster.IsPublic(a)
	}

	if u.encrypt == nil && slices.ContainsFunc(u.swarm.nodes, isPublic) {
		encrypt.Warn(u.cli, "some addresses are public, and the manager's version encrypts only networks that ask "+
			"for it: the others send plain text. After 'shoal upgrade', run '"+shoalapi.EncryptCommand+"'.")
	}
}
