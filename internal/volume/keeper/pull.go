package keeper

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	// dialTimeout includes the time that a home needs to hear that it should listen.
	dialTimeout = 3 * time.Second
	deadTimeout = 20 * time.Second

	maxErrorBytes       = 1 << 10
	maxDescriptionBytes = 1 << 20

	// Passes are repeated until one takes less than quickPass, or saves less than a tenth of the one before.
	quickPass = 5 * time.Second
)

// puller asks a volume's home for passes, on behalf of a holder or a target.
type puller struct {
	keeper  *Keeper
	state   *volumeState
	orders  orders
	oldData *oldData

	// lifetime is the assignment's. It ends a round that the work for a companion has begun.
	lifetime context.Context
}

func newPuller(a *assignment) *puller {
	return &puller{
		keeper:   a.keeper,
		state:    a.state,
		orders:   a.orders,
		oldData:  a.oldData,
		lifetime: a.lifetime,
	}
}

// connect returns a transport to the home: a link of its own or, if the port is closed, the way through the managers.
func (p *puller) connect(ctx context.Context) (conn http.RoundTripper, disconnect func()) {
	k := p.keeper
	if p.orders.HomeAddr == "" {
		return k.cfg.Manager, func() {}
	}
	if p.orders.atLastStep() && slices.Contains(k.Blocked(), p.orders.HomeAddr) { // tasks are waiting
		return k.cfg.Manager, func() {}
	}

	l, err := p.dialHome(ctx)

	k.mu.Lock()
	defer k.mu.Unlock()

	if err == nil {
		delete(k.blocked, p.orders.HomeAddr)
		return l, func() { l.Close() }
	}

	if k.blocked[p.orders.HomeAddr] == nil && ctx.Err() == nil {
		k.blocked[p.orders.HomeAddr] = err
		p.state.log.Warn("cannot reach the volume's home; trying through the managers", "error", err)
	}

	return k.cfg.Manager, func() {}
}

func (p *puller) dialHome(ctx context.Context) (*link.Link, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()

	cfg := link.DialConfig{
		Identity:    p.keeper.cfg.Identity,
		DeadTimeout: deadTimeout,
		Dial:        p.keeper.cfg.Dial,
		Log:         p.state.log,
	}
	backoff := wait.NewBackoff(minBackoff, dialTimeout)
	for {
		l, err := link.DialNode(ctx, p.orders.HomeAddr, p.orders.Home, cfg)
		if err == nil || wait.Sleep(ctx, backoff.NextBackOff()) != nil {
			return l, err
		}
	}
}

// Blocked returns the addresses of the homes that this node pulls from, but could not reach at its last attempt.
func (k *Keeper) Blocked() (addrs []string) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, v := range k.records {
		if k.blocked[v.HomeAddr] != nil && v.LostAt.IsZero() && slices.Contains(Pullers(&v.Volume), k.cfg.NodeID) {
			addrs = append(addrs, v.HomeAddr)
		}
	}

	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// call sends a request to the home and returns the body of its response.
func (p *puller) call(ctx context.Context, conn http.RoundTripper, req request, body io.Reader) (io.ReadCloser, error) {
	req.Epoch = p.orders.Epoch
	if p.orders.isTarget() {
		req.Move = p.orders.Moving.ID
	}

	hr, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://home"+PathData+p.orders.ID, body)
	if err != nil {
		return nil, err
	}

	encoded, _ := json.Marshal(req) // never fails
	hr.Header.Set(headerRequest, string(encoded))
	resp, err := conn.RoundTrip(hr)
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

// describe returns the home's description of the volume, and notes its settings.
func (p *puller) describe(ctx context.Context, conn http.RoundTripper, withSize bool) (description, error) {
	d, err := p.fetchDescription(ctx, conn, request{Kind: kindDescribe, WithSize: withSize})
	if err != nil {
		return d, err
	}
	return d, p.state.saveSettings(d.Settings)
}

func (p *puller) fetchDescription(ctx context.Context, conn http.RoundTripper, req request) (d description, err error) {
	body, err := p.call(ctx, conn, req, nil)
	if err != nil {
		return d, err
	}
	defer body.Close()

	err = json.NewDecoder(io.LimitReader(body, maxDescriptionBytes)).Decode(&d)
	return d, err
}

// checkRoom refuses a first copy unless the disk has room for the volume and a fifth more. The copy must be locked.
func (p *puller) checkRoom(ctx context.Context, conn http.RoundTripper) error {
	if p.state.copy.Version != nil {
		return nil
	}

	d, err := p.describe(ctx, conn, true)
	if err != nil {
		return err
	}

	return p.state.checkRoomFor(ctx, d.Size)
}

// pull receives one pass. The copy must be locked.
func (p *puller) pull(ctx context.Context, conn http.RoundTripper, req request) (treecopy.Pass, error) {
	return p.state.copy.Pull(ctx, func(ctx context.Context, base treecopy.Base) (io.ReadCloser, error) {
		req.Index, req.Keep, req.Allocates = base.Index, base.Keep, base.Allocates
		body, err := p.call(ctx, conn, req, base.Survey)
		return &meteredPass{body: body, Closer: body, state: p.state}, err
	})
}

// hasFinalCopy reports whether a target's locked copy is final for the present move. The managers may then make the
// node the home at any moment, so the copy must not change any more.
func (p *puller) hasFinalCopy() bool {
	v := p.state.copy.Version
	return v != nil && v.Move == p.orders.Moving.ID
}

// catchUp repeats pass until the next one would be short, and returns how long the last took.
func catchUp(pass func() error) (time.Duration, error) {
	for before := time.Duration(0); ; {
		began := time.Now()
		err := pass()
		took := time.Since(began)

		// Every pass reads the files of a busy database in full, so their times differ only by chance.
		hasLeveledOff := before > 0 && took > before-before/10
		if err != nil || took < quickPass || hasLeveledOff {
			return took, err
		}

		before = took
	}
}
