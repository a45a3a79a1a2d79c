// Package secretdriver discovers and calls Docker's legacy plugins: programs, such as secret drivers, that run beside the
// daemon and listen on a socket.
//
// It caches nothing, so a plugin that has moved or restarted is found on the next call. It never starts, installs or
// lists plugins. It logs nothing, because a response may be a secret.
//
// The protocol is described at https://docs.docker.com/engine/extend/plugin_api/.
package secretdriver

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/go-connections/tlsconfig"
)

const (
	// maxResponseBytes fits the largest secret in base64, with room to spare.
	maxResponseBytes = 1 << 20
	// maxConcurrentCalls limits the calls in flight across all plugins.
	maxConcurrentCalls = 16
	// mimeType is the Accept header that Docker sends.
	mimeType = "application/vnd.docker.plugins.v1.2+json"
)

// Plugins is a client for the plugins configured on this host. It is safe for concurrent use.
type Plugins struct {
	socketDir string
	specDirs  []string
	callSlots chan struct{}
}

// New returns a client that discovers plugins in the given directories. Docker's are [DefaultSocketDir] and
// [DefaultSpecDirs].
func New(socketDir string, specDirs []string) *Plugins {
	return &Plugins{socketDir: socketDir, specDirs: specDirs, callSlots: make(chan struct{}, maxConcurrentCalls)}
}

// DefaultSocketDir is the directory that Docker searches for plugin sockets.
const DefaultSocketDir = "/run/docker/plugins"

// DefaultSpecDirs returns the directories that Docker searches for files with a plugin's address.
func DefaultSpecDirs() []string { return []string{"/etc/docker/plugins", "/usr/lib/docker/plugins"} }

// endpoint is where a plugin listens: a URL whose scheme is unix, tcp, http or https.
type endpoint struct {
	Addr      string
	TLSConfig struct {
		InsecureSkipVerify        bool
		CAFile, CertFile, KeyFile string
	}
}

// findEndpoint returns a plugin's endpoint, or a NotFound error. As in Docker, a socket takes precedence over a spec
// file.
func (p *Plugins) findEndpoint(name string) (endpoint, error) {
	var e endpoint
	if name == "" || name != filepath.Base(name) || name[0] == '.' {
		return e, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("invalid plugin name: %q", name))
	}

	// Each file may also be in a subdirectory named after the plugin.
	candidates := func(dir, ext string) []string {
		return []string{filepath.Join(dir, name+ext), filepath.Join(dir, name, name+ext)}
	}

	for _, path := range candidates(p.socketDir, ".sock") {
		if fi, err := os.Stat(path); err == nil && fi.Mode()&os.ModeSocket != 0 {
			return endpoint{Addr: "unix://" + path}, nil
		}
	}

	for _, dir := range p.specDirs {
		for _, path := range slices.Concat(candidates(dir, ".spec"), candidates(dir, ".json")) {
			b, err := os.ReadFile(path)
			switch {
			case errors.Is(err, os.ErrNotExist):
				continue
			case err != nil:
				return e, fmt.Errorf("reading where plugin %s listens: %w", name, err)
			}

			e.Addr = strings.TrimSpace(string(b))
			if strings.HasSuffix(path, ".json") {
				if err := json.Unmarshal(b, &e); err != nil {
					return e, fmt.Errorf("reading where plugin %s listens: %s: %w", name, path, err)
				}
			}

			return e, nil
		}
	}

	return e, errdefs.ErrNotFound.WithMessage(fmt.Sprintf(
		"plugin %q not found: there is no %s, nor a .spec or .json file of that name in %s",
		name, filepath.Join(p.socketDir, name+".sock"), strings.Join(p.specDirs, " or ")))
}

// newTransport returns a transport to the endpoint and the base URL for its requests.
func (e endpoint) newTransport() (*http.Transport, string, error) {
	u, err := url.Parse(e.Addr)
	if err != nil {
		return nil, "", err
	}

	rt := &http.Transport{}
	switch u.Scheme {
	case "unix":
		path := u.Host + u.Path
		rt.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", path)
		}
		return rt, "http://plugin", nil
	case "tcp", "http":
		return rt, "http://" + u.Host, nil
	case "https":
		t := e.TLSConfig
		rt.TLSClientConfig, err = tlsconfig.Client(tlsconfig.Options{
			InsecureSkipVerify: t.InsecureSkipVerify,
			CAFile:             t.CAFile,
			CertFile:           t.CertFile,
			KeyFile:            t.KeyFile,
		})

		return rt, "https://" + u.Host, err
	}

	return nil, "", fmt.Errorf("its address %q begins with none of unix://, tcp://, http:// and https://", e.Addr)
}

// call invokes a method of the named plugin, which must implement kind, and decodes the response into out. A
// response's Err field is returned as an error. ctx limits the whole call.
func (p *Plugins) call(ctx context.Context, name, kind, method string, in, out any) error {
	select {
	case p.callSlots <- struct{}{}:
		defer func() { <-p.callSlots }()
	case <-ctx.Done():
		return fmt.Errorf("plugin %s: %w", name, ctx.Err())
	}

	e, err := p.findEndpoint(name)
	if err != nil {
		return err
	}

	rt, base, err := e.newTransport()
	if err != nil {
		return fmt.Errorf("plugin %s: %w", name, err)
	}
	defer rt.CloseIdleConnections()

	var manifest struct{ Implements []string }
	if err := post(ctx, rt, base+"/Plugin.Activate", nil, &manifest); err != nil {
		return fmt.Errorf("plugin %s: %w", name, err)
	}
	if !slices.Contains(manifest.Implements, kind) {
		return fmt.Errorf("plugin %s does not implement the requested driver: it is not a %s", name, kind)
	}
	if err := post(ctx, rt, base+"/"+method, in, out); err != nil {
		return fmt.Errorf("plugin %s: %w", name, err)
	}

	return nil
}

func post(ctx context.Context, rt http.RoundTripper, addr string, in, out any) error {
	body := &bytes.Buffer{}
	if in != nil {
		if err := json.NewEncoder(body).Encode(in); err != nil {
			return err
		}
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, addr, body)
	if err != nil {
		return err
	}

	req.Header.Set("Accept", mimeType)
	resp, err := rt.RoundTrip(req)
	if err != nil {
		return transportError(ctx, err)
	}
	defer resp.Body.Close()

	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	switch {
	case err != nil:
		return transportError(ctx, err)
	case len(data) > maxResponseBytes:
		return fmt.Errorf("its response exceeds %d bytes", maxResponseBytes)
	}

	// Errors never quote a malformed response, since it may contain a secret.
	var failed struct{ Err string }
	if json.Unmarshal(data, &failed) == nil && failed.Err != "" {
		return errors.New(failed.Err)
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("it answered %s with %s", req.URL.Path, resp.Status)
	}
	if json.Unmarshal(data, out) != nil {
		return fmt.Errorf("its response to %s is malformed", req.URL.Path)
	}

	return nil
}

func transportError(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return errors.New("it did not answer in time")
	}
	return err
}
