package firewall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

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
	// firewalld's rules and the mode when its zone was last set. Only refresh uses them.
	zoneRules  []uint64
	zoneWanted bool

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

// SetManaged turns managed mode on or off. The accepts are added or removed within seconds.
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
		if !o.Possible && len(o.dropped) > len(worst.dropped) {
			worst = o
		}
	}

	if worst.dropped == nil {
		return ""
	}

	return worst.String() + "; run: " + worst.Remedy(os.DirFS("/"))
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
			w.cfg.Log.Warn("cannot read or open other programs' packet filters", "error", err)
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

	changed, changeErr := w.changeRules(ctx, rules, traffic, manage)
	if changed {
		rules, err = Read(ctx, w.cfg.Nft)
		if err != nil {
			return err
		}
	}

	found := rules.Obstacles(traffic)
	w.mu.Lock()
	defer w.mu.Unlock()

	for _, o := range found {
		if !slices.ContainsFunc(w.obstacles, func(old Obstacle) bool { return old.String() == o.String() }) {
			w.cfg.Log.Warn("another program's packet filter is in the way", "chain", o.String(),
				"remedy", o.Remedy(os.DirFS("/")))
		}
	}

	// If the rules have changed meanwhile, even through us, gen is stale and the next call scans again.
	w.gen = gen
	w.upToDate = w.manage == manage && changeErr == nil
	w.obstacles = found
	return changeErr
}

// changeRules adds, moves or removes our accepts. Each table has a transaction of its own, so that one which refuses
// keeps no other closed.
func (w *Watcher) changeRules(ctx context.Context, rules *Ruleset, traffic Traffic, manage bool) (bool, error) {
	changed, zoneErr := w.changeZone(ctx, rules, traffic, manage)
	if changed { // a reload has replaced the handles
		var err error
		rules, err = Read(ctx, w.cfg.Nft)
		if err != nil {
			return true, err
		}
	}

	wanted := rules.withoutAccepts()
	if manage {
		wanted = rules.Managed()
	}

	scripts := rules.planChanges(wanted)
	if manage && zoneErr != nil { // the accepts of version 0.3.0 stay until the zone replaces them
		delete(scripts, firewalldTable)
	}

	errs := []error{zoneErr}
	for table, script := range scripts {
		if _, err := w.cfg.Nft(ctx, script, "-f", "-"); err != nil {
			errs = append(errs, fmt.Errorf("change table %s: %w", table, err))
			continue
		}

		changed = true
		w.cfg.Log.Info("changed the chains of other programs", "manage", manage, "rules", strings.TrimSpace(script))
	}

	return changed, errors.Join(errs...)
}

// changeZone calls firewalld if its rules or the mode have changed, and reports whether it has done so.
func (w *Watcher) changeZone(ctx context.Context, rules *Ruleset, traffic Traffic, manage bool) (bool, error) {
	handles := rules.listFirewalldRules()
	isSet := w.zoneWanted == manage && slices.Equal(w.zoneRules, handles)
	isConcerned := rules.hasZone() || manage && rules.needsZone(traffic)
	if isSet || !isConcerned {
		return false, nil
	}

	if err := setZone(ctx, manage); err != nil {
		return false, fmt.Errorf("change firewalld's zone %s: %w", zoneName, err)
	}

	w.zoneRules, w.zoneWanted = handles, manage
	return true, nil
}

// Withdraw removes what a [Watcher] has added to the firewalls of other programs.
func Withdraw(ctx context.Context, nft Nft) error {
	rules, err := Read(ctx, nft)
	if err != nil {
		return err
	}

	_, err = NewWatcher(Config{Nft: nft}, false).changeRules(ctx, rules, Traffic{}, false)
	return err
}
