package keeper

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	// dialTimeout includes the time that a home needs to hear that it should listen.
	dialTimeout = 3 * time.Second
	deadTimeout = 20 * time.Second

	maxErrorBytes       = 1 << 10
	maxDescriptionBytes = 1 << 20
	// roomCheckBytes is how many bytes are received between two checks of the disk.
	roomCheckBytes = 4 << 20

	// Passes are repeated until one takes less than quickPass, or no less than the one before.
	quickPass = 5 * time.Second
)

var errNoRoom = errors.New(`the disk of the copy's node would be fuller than "disk-full" in its daemon.json allows`)

func isFull(err error) bool { return errors.Is(err, errNoRoom) || errors.Is(err, unix.ENOSPC) }

// connect returns a transport to the home: a link of its own or, if the port is closed, the way through the managers.
func (r *role) connect() (home http.RoundTripper, disconnect func()) {
	k := r.keeper
	if r.atLastStep() && slices.Contains(k.Blocked(), r.HomeAddr) { // tasks are waiting
		return k.cfg.Manager, func() {}
	}

	l, err := r.dialHome()

	k.mu.Lock()
	defer k.mu.Unlock()

	if err == nil {
		delete(k.blocked, r.HomeAddr)
		return l, func() { l.Close() }
	}

	if k.blocked[r.HomeAddr] == nil && r.ctx.Err() == nil {
		k.blocked[r.HomeAddr] = err
		r.log.Warn("cannot reach the volume's home; trying through the managers", "error", err)
	}

	return k.cfg.Manager, func() {}
}

func (r *role) dialHome() (*link.Link, error) {
	ctx, cancel := context.WithTimeout(r.ctx, dialTimeout)
	defer cancel()

	cfg := link.DialConfig{
		Identity:    r.keeper.cfg.Identity,
		DeadTimeout: deadTimeout,
		Dial:        r.keeper.cfg.Dial,
		Log:         r.log,
	}
	for backoff := minBackoff; ; backoff *= 2 {
		l, err := link.DialNode(ctx, r.HomeAddr, r.Home, cfg)
		if err == nil || !sleep(ctx, backoff) {
			return l, err
		}
	}
}

// Blocked returns the addresses of the homes that this node pulls from, but could not reach at its last attempt.
func (k *Keeper) Blocked() (addrs []string) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, v := range k.assigned {
		if k.blocked[v.HomeAddr] != nil && v.LostAt.IsZero() && slices.Contains(Pullers(&v.Volume), k.cfg.NodeID) {
			addrs = append(addrs, v.HomeAddr)
		}
	}

	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// call sends a request to the home and returns the body of its response.
func (r *role) call(ctx context.Context, home http.RoundTripper, req request, body io.Reader) (io.ReadCloser, error) {
	req.Epoch = r.Epoch
	if r.isTarget() {
		req.Move = r.Moving.ID
	}

	hr, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://home"+PathData+r.ID, body)
	if err != nil {
		return nil, err
	}

	encoded, _ := json.Marshal(req) // never fails
	hr.Header.Set(headerRequest, string(encoded))
	resp, err := home.RoundTrip(hr)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}

	defer resp.Body.Close()
	if resp.StatusCode == statusUnknownBase {
		return nil, treecopy.ErrUnknownBase
	}

	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	var ofManager struct{ Message string }
	_ = json.Unmarshal(text, &ofManager) // the home's errors are plain text
	return nil, errors.New(cmp.Or(ofManager.Message, strings.TrimSpace(string(text)), resp.Status))
}

func (r *role) describe(ctx context.Context, home http.RoundTripper, withSize bool) (d description, err error) {
	body, err := r.call(ctx, home, request{Kind: kindDescribe, WithSize: withSize}, nil)
	if err != nil {
		return d, err
	}
	defer body.Close()

	if err := json.NewDecoder(io.LimitReader(body, maxDescriptionBytes)).Decode(&d); err != nil {
		return d, err
	}

	return d, r.saveSettings(d.Settings)
}

func (r *role) saveSettings(s volume.Settings) error {
	return r.updateNotes(func(n *notes) bool {
		changed := !maps.Equal(n.Labels, s.Labels) || n.Quota != s.Quota
		n.Settings = s
		return changed
	})
}

// prepareQuota lets the volume's quota, if it has one, apply to dir once that becomes its data.
func (r *role) prepareQuota(dir string) error {
	n, err := r.readNotes()
	if err != nil || n.Quota == "" {
		return err
	}
	return volume.PrepareQuota(dir)
}

// checkRoom refuses a first copy unless the disk has room for the volume and a fifth more. The copy must be locked.
func (r *role) checkRoom(ctx context.Context, home http.RoundTripper) error {
	if r.copy.Version != nil {
		return nil
	}

	d, err := r.describe(ctx, home, true)
	if err != nil {
		return err
	}

	return r.checkRoomFor(ctx, d.Size)
}

func (r *role) checkRoomFor(ctx context.Context, size int64) error {
	present, err := treecopy.Size(ctx, r.copy.Dir())
	if room := r.room() + present; err == nil && room < size+size/5 {
		return fmt.Errorf("%w: volume %s has %s, and needs a fifth more",
			errNoRoom, r.Name, units.HumanSize(float64(size)))
	}

	return err
}

// room returns how many bytes can be written before the disk reaches its limit.
func (r *role) room() int64 {
	var fs unix.Statfs_t
	if unix.Statfs(r.dir, &fs) != nil {
		return 0
	}

	used := int64(fs.Blocks - fs.Bfree)
	allowed := (used + int64(fs.Bavail)) * int64(cmp.Or(r.keeper.cfg.FullPercent, 100)) / 100
	return (allowed - used) * int64(fs.Bsize)
}

// pull receives one pass. The copy must be locked.
func (r *role) pull(ctx context.Context, home http.RoundTripper, req request) (treecopy.Pass, error) {
	return r.copy.Pull(ctx, func(ctx context.Context, base treecopy.Base) (io.ReadCloser, error) {
		req.Index, req.Keep = base.Index, base.Keep
		body, err := r.call(ctx, home, req, base.Survey)
		return &meteredPass{body: body, Closer: body, role: r}, err
	})
}

// meteredPass counts the bytes of a pass, and ends it before the disk is full.
type meteredPass struct {
	io.Closer
	body          io.Reader
	role          *role
	read, checked int64
}

func (m *meteredPass) Read(b []byte) (int, error) {
	if m.read-m.checked > roomCheckBytes {
		var toApply int64
		if m.role.copy.Version != nil { // the pass goes to the journal first
			toApply = m.read
		}
		if m.role.room() < toApply {
			return 0, errNoRoom
		}

		m.checked = m.read
	}

	n, err := m.body.Read(b)
	m.read += int64(n)
	m.role.received.Add(int64(n))
	return n, err
}

// abortPasses drops what was not committed. A first copy stays to be resumed, unless it fills the disk.
func (r *role) abortPasses(cause error) error {
	if r.copy.Version == nil && isFull(cause) {
		return r.removeCopy()
	}
	return r.copy.Rollback()
}

// catchUp repeats pass until the next one would be short, and returns how long the last took.
func catchUp(pass func() error) (time.Duration, error) {
	for before := time.Duration(0); ; {
		began := time.Now()
		err := pass()
		took := time.Since(began)
		if err != nil || took < quickPass || before > 0 && took >= before {
			return took, err
		}

		before = took
	}
}
