package firewall

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"
)

// ruleComment marks our rules in others' chains.
const ruleComment = "shoal: firewall=manage"

// Config is what a [Keeper] works with.
type Config struct {
	Nft Nft
	// Generation changes with every change of the host's rules: package balance's.
	Generation func() (uint32, error)
	// Question is asked anew before each look.
	Question func() Question
	// PollInterval is how often it is asked whether the rules changed; 0 is 5 s.
	PollInterval time.Duration
	Log          *slog.Logger
}

// Keeper knows what stands in the way, and where it manages removes it. Its methods are safe for concurrent use, and a nil
// one knows of nothing.
type Keeper struct {
	cfg Config

	mu        sync.Mutex
	manage    bool
	upToDate  bool // at generation, with manage as it is
	gen       uint32
	obstacles []Obstacle
}

// NewKeeper returns a keeper that begins with [Keeper.Run].
func NewKeeper(cfg Config, manage bool) *Keeper {
	if cfg.PollInterval == 0 {
		cfg.PollInterval = 5 * time.Second
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Keeper{cfg: cfg, manage: manage}
}

// Manage says from now on whether the keeper opens the chains of dockerd, firewalld and ufw. Where it ceases to, its rules
// go within seconds.
func (k *Keeper) Manage(on bool) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.manage != on {
		k.manage, k.upToDate = on, false
	}
}

// lastObstacles are those of the last look that drop what is forwarded.
func (k *Keeper) lastObstacles() []Obstacle {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.obstacles)
}

// Complaint says what certainly stands in the way of what is forwarded, with the command that helps; "" if nothing does. Of
// several it is the one that drops most.
func (k *Keeper) Complaint() string {
	var worst Obstacle
	for _, o := range k.lastObstacles() {
		if !o.Possible && len(o.What) > len(worst.What) {
			worst = o
		}
	}

	if worst.What == nil {
		return ""
	}

	return worst.String() + "; run: " + worst.Remedy
}

// Run looks at the host's rules whenever they change until ctx ends, which is its only error. The rules that it has put into
// others' chains stay then, because containers do, too.
func (k *Keeper) Run(ctx context.Context) error {
	tick := time.NewTicker(k.cfg.PollInterval)
	defer tick.Stop()
	lastErr := ""
	for {
		err := k.refresh(ctx)
		switch {
		case err == nil:
			lastErr = ""
		case ctx.Err() == nil && err.Error() != lastErr:
			lastErr = err.Error()
			k.cfg.Log.Warn("cannot see whether other programs' packet filters let containers' packets through", "error", err)
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
		}
	}
}

// refresh does what is to be done, if the rules or the order changed since the last time.
func (k *Keeper) refresh(ctx context.Context) error {
	gen, err := k.cfg.Generation()
	if err != nil {
		return err
	}

	k.mu.Lock()
	manage, known := k.manage, k.upToDate && k.gen == gen
	k.mu.Unlock()
	if known {
		return nil
	}

	q := k.cfg.Question()
	rules, err := Read(ctx, k.cfg.Nft)
	if err != nil {
		return err
	}

	found := rules.Obstacles(q)
	if script := rules.changeScript(found, manage); script != "" {
		if _, err := k.cfg.Nft(ctx, script, "-f", "-"); err != nil {
			return fmt.Errorf("change the chains of other programs: %w", err)
		}

		k.cfg.Log.Info("changed the chains of other programs", "manage", manage, "rules", strings.TrimSpace(script))
		if rules, err = Read(ctx, k.cfg.Nft); err != nil {
			return err
		}

		found = rules.Obstacles(q)
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	for _, o := range found {
		if !slices.ContainsFunc(k.obstacles, func(old Obstacle) bool { return old.String() == o.String() }) {
			k.cfg.Log.Warn("another program's packet filter is in the way", "chain", o.String(), "remedy", o.Remedy)
		}
	}

	// If the rules changed meanwhile, ours included, the next look reads them again.
	k.gen, k.upToDate, k.obstacles = gen, k.manage == manage, found
	return nil
}

// changeScript is what is to be done to our rules in others' chains, as input of nft; "" if they are right.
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
		if !ok || r.chains[key] == nil || slices.ContainsFunc(r.ownRules, func(m ownRule) bool { return m.chainKey == key }) {
			continue
		}

		sides := []string{"iifname", "oifname"}
		if r.chains[key].hook == "prerouting" { // where it is not known yet by which it leaves
			sides = sides[:1]
		}

		for _, side := range sides {
			fmt.Fprintf(&script, "insert rule %s %s %s %s %s counter accept comment %s\n", key.family, key.table, key.name, side, quote(interfacePattern), quote(ruleComment))
		}
	}

	return script.String()
}

// userChain is the chain in which an obstacle's program expects rules of the host's user.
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
