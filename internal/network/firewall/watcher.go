package firewall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// ruleComment marks our rules in the chains of other programs.
const ruleComment = "shoal: firewall=manage"

// Config configures a [Watcher].
type Config struct {
	Nft Nft
	// Generation returns a number that changes whenever the host's rules do; see package ruleset.
	Generation func() (uint32, error)
	// Traffic returns the traffic to check. It is called before each scan.
	Traffic func() Traffic
	// PollInterval is how often Generation is polled. It defaults to 5 s.
	PollInterval time.Duration
	Log          *slog.Logger
}

// Watcher watches the host's rules for obstacles and, in managed mode, inserts accept rules to clear them. It is safe
// for concurrent use. A nil receiver reports no obstacles.
type Watcher struct {
	cfg Config

	mu        sync.Mutex
	manage    bool
	upToDate  bool // obstacles was computed at gen, in the current mode
	gen       uint32
	obstacles []Obstacle
	unread    *NoNftError // why the last scan saw nothing, or nil
}

// NewWatcher returns a [Watcher] that does nothing until [Watcher.Run] is called.
func NewWatcher(cfg Config, manage bool) *Watcher {
	if cfg.PollInterval == 0 {
		cfg.PollInterval = 5 * time.Second
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Watcher{cfg: cfg, manage: manage}
}

// SetManaged turns managed mode on or off. In managed mode, the Watcher inserts accept rules into the chains of
// dockerd, firewalld and ufw. When it is turned off, those rules are removed within seconds.
func (w *Watcher) SetManaged(on bool) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.manage != on {
		w.manage, w.upToDate = on, false
	}
}

// lastObstacles returns the result of the last scan.
func (w *Watcher) lastObstacles() []Obstacle {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.obstacles)
}

// suspicion returns why the rules are unknown, if they drop by default or the user has asked to open them.
func (w *Watcher) suspicion() *NoNftError {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.unread != nil && (w.manage || w.unread.DropsForwarded) {
		return w.unread
	}
	return nil
}

// Warning describes the obstacle that drops the most kinds of traffic, with its remedy. It ignores obstacles that are
// only [Obstacle.Possible], and returns "" if there is no other. Without nft, it asks for that if an obstacle is
// likely.
func (w *Watcher) Warning() string {
	if unread := w.suspicion(); unread != nil {
		return unread.Error() + "; install the package nftables"
	}

	var worst Obstacle
	for _, o := range w.lastObstacles() {
		if !o.Possible && len(o.What) > len(worst.What) {
			worst = o
		}
	}

	if worst.What == nil {
		return ""
	}

	return worst.String() + "; run: " + worst.Remedy
}

// Run scans the host's rules whenever they change, until ctx is done, and returns ctx.Err(). The rules that it has
// inserted stay in place, because containers keep running.
func (w *Watcher) Run(ctx context.Context) error {
	lastErr := ""
	for {
		err := w.refresh(ctx)
		switch {
		case err == nil:
			lastErr = ""
		case ctx.Err() == nil && err.Error() != lastErr:
			lastErr = err.Error()
			w.cfg.Log.Warn("cannot see whether other programs' packet filters let containers' packets through",
				"error", err)
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-wait.Tick(w.cfg.PollInterval):
		}
	}
}

// refresh scans the rules and inserts or removes ours, if the rules or the mode have changed since the last call.
func (w *Watcher) refresh(ctx context.Context) error {
	gen, err := w.cfg.Generation()
	if err != nil {
		return err
	}

	w.mu.Lock()
	manage := w.manage
	known := w.upToDate && w.gen == gen
	w.mu.Unlock()
	if known {
		return nil
	}

	traffic := w.cfg.Traffic()
	rules, err := Read(ctx, w.cfg.Nft)
	w.mu.Lock()
	w.unread, _ = errors.AsType[*NoNftError](err)
	w.mu.Unlock()
	if err != nil {
		return err
	}

	found := rules.Obstacles(traffic)
	if script := rules.changeScript(found, manage); script != "" {
		if _, err := w.cfg.Nft(ctx, script, "-f", "-"); err != nil {
			return fmt.Errorf("change the chains of other programs: %w", err)
		}

		w.cfg.Log.Info("changed the chains of other programs", "manage", manage, "rules", strings.TrimSpace(script))
		rules, err = Read(ctx, w.cfg.Nft)
		if err != nil {
			return err
		}

		found = rules.Obstacles(traffic)
	}

	w.mu.Lock()
	defer w.mu.Unlock()

	for _, o := range found {
		if !slices.ContainsFunc(w.obstacles, func(old Obstacle) bool { return old.String() == o.String() }) {
			w.cfg.Log.Warn("another program's packet filter is in the way", "chain", o.String(), "remedy", o.Remedy)
		}
	}

	// If the rules have changed meanwhile, even through us, gen is stale and the next call scans again.
	w.gen = gen
	w.upToDate = w.manage == manage
	w.obstacles = found
	return nil
}

// changeScript returns the nft script that inserts or removes our rules, or "" if no change is needed.
func (r *Ruleset) changeScript(found []Obstacle, manage bool) string {
	var script strings.Builder
	if !manage {
		for _, m := range r.ownRules {
			fmt.Fprintf(&script, "delete rule %s %s %s handle %d\n", m.family, m.table, m.name, m.handle)
		}

		return script.String()
	}

	for _, o := range found {
		key, ok := o.userChain()
		opened := slices.ContainsFunc(r.ownRules, func(m ownRule) bool { return m.chainKey == key })
		if !ok || r.chains[key] == nil || opened {
			continue
		}

		sides := []string{"iifname", "oifname"}
		if r.chains[key].hook == "prerouting" { // the output interface is not known yet
			sides = sides[:1]
		}

		for _, side := range sides {
			fmt.Fprintf(&script, "insert rule %s %s %s %s %s counter accept comment %s\n",
				key.family, key.table, key.name, side, quote(interfacePattern), quote(ruleComment))
		}
	}

	return script.String()
}

// userChain returns the chain in which the obstacle's owner expects user rules.
func (o *Obstacle) userChain() (chainKey, bool) {
	switch {
	case o.Owner == "docker":
		return chainKey{o.Family, o.Table, dockerUser}, true
	case o.Owner == "ufw" && o.Chain == "FORWARD":
		return chainKey{o.Family, o.Table, map[string]string{"ip": ufwForward, "ip6": ufwForward6}[o.Family]}, true
	case o.Owner == "firewalld" && (o.Chain == firewalldForward || o.Chain == firewalldPrerouting):
		return chainKey{o.Family, o.Table, o.Chain}, true
	}

	return chainKey{}, false
}

func quote(s string) string { return `"` + s + `"` }
