package cloud

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"shoal.dev/shoal/internal/edge/dnszone"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	helperProgram = "shoal-aws"
	restartDelay  = 2 * time.Second
	// The daemon tries to connect to a helper that is starting for this long, and this often.
	connectTimeout  = 10 * time.Second
	connectInterval = 100 * time.Millisecond
)

// helper is a client of the helper program.
type helper struct {
	socket string
	client http.Client
}

func newHelper(dir string) *helper {
	h := &helper{socket: filepath.Join(dir, "helper.sock")}
	h.client.Transport = &http.Transport{DialContext: h.dial}
	return h
}

func (h *helper) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	for {
		if conn, err := new(net.Dialer).DialContext(ctx, "unix", h.socket); err == nil {
			return conn, nil
		}

		if wait.Sleep(ctx, connectInterval) != nil {
			return nil, errors.New("it is not running; see the daemon's log")
		}
	}
}

func (h *helper) call(ctx context.Context, path string, in, out any) error {
	resp, err := postJSON(ctx, &h.client, "http://helper"+path, in)
	if err != nil {
		return fmt.Errorf("%s does not respond: %w", helperProgram, err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxMessage))
	switch {
	case err != nil:
		return err
	case resp.StatusCode == http.StatusConflict:
		return dnszone.ErrConflict
	case resp.StatusCode != http.StatusOK:
		return errors.New(strings.TrimSpace(string(body)))
	}

	return json.Unmarshal(body, out)
}

func (c *Connector) superviseHelper(ctx context.Context) {
	c.jobs.Repeat(ctx, helperProgram, restartDelay, func(context.Context) error {
		return c.runHelper(ctx) // without a job's deadline
	})
}

// runHelper runs the helper until it exits or ctx is done.
func (c *Connector) runHelper(ctx context.Context) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(c.daemon.Dir), os.Mkdir(c.daemon.Dir, 0o700)); err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(self), helperProgram), c.helper.socket, c.daemon.Socket)
	cmd.Stderr = os.Stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("%w: install it beside shoald", err)
	}

	return errors.Join(json.NewEncoder(stdin).Encode(c.cfg), cmd.Wait())
}

// Route53 returns a function that opens a hosted zone by its ID or, if that is empty, by its name. It returns nil if c
// is nil or the provider is not AWS.
func (c *Connector) Route53() func(name, id string) dnszone.Provider {
	if c == nil || c.helper == nil {
		return nil
	}

	return func(name, id string) dnszone.Provider { return helperZone{c.helper, name, id} }
}

// helperZone implements [dnszone.Tracker] through the helper.
type helperZone struct {
	helper *helper
	name   string
	id     string
}

func (z helperZone) Read(ctx context.Context, keys []dnszone.Key) (sets []dnszone.Set, err error) {
	err = z.helper.call(ctx, pathReadZone, zoneRequest{Name: z.name, ID: z.id, Keys: keys}, &sets)
	return sets, err
}

func (z helperZone) Apply(ctx context.Context, changes []dnszone.Change) error {
	_, err := z.ApplyTracked(ctx, changes)
	return err
}

func (z helperZone) ApplyTracked(ctx context.Context, changes []dnszone.Change) (string, error) {
	var change changeResponse
	err := z.helper.call(ctx, pathChangeZone, zoneRequest{Name: z.name, ID: z.id, Changes: changes}, &change)
	return change.ID, err
}

func (z helperZone) InSync(ctx context.Context, id string) (inSync bool, err error) {
	err = z.helper.call(ctx, pathZoneInSync, zoneRequest{Name: z.name, ID: z.id, ChangeID: id}, &inSync)
	return inSync, err
}
