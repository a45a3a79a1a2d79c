package bench

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	loggingEdge  = "logging edge"
	countingEdge = "counting edge"

	edgeStartTimeout = 20 * time.Second
	edgeRunTimeout   = 10 * time.Minute
	// edgeSettleTime lets a proxy finish its start after it has opened its port.
	edgeSettleTime = time.Second
)

// EdgeOptions selects the builds, proxies and loads for [MeasureEdge].
type EdgeOptions struct {
	Bin  string // directory of this build's programs
	Base string // directory of another build's, or empty
	Runs int
	// Daemon is a command that does shoald's part for a running edge, until SIGTERM. It gets the edge's control socket
	// and configuration file as further arguments.
	Daemon  []string
	Proxies *regexp.Regexp // selects proxies by name
	Loads   *regexp.Regexp // selects loads by name
}

// httpProxy is one process that ends TLS and forwards to a server. Its configuration is the file NAME.conf and its
// stdin. It and the command are templates with NAME, PLAIN, SECURE and SERVER_PORT.
type httpProxy struct {
	name    string
	command string // runs in bin/httpproxies
	config  string
	daemon  []string // see [EdgeOptions]
}

const edgeConfig = `{
  "Backends": {"web": ["127.0.0.1"]},
  "Services": {"web": {"ID": "s1", "Stack": "shop", "AccessLog": "LOG"}},
  "Tasks": {"127.0.0.1": {"ID": "t1", "Name": "web.1", "Version": "3f9a1c"}},
  "Routes": [{"Rule": "Host(\"127.0.0.1\")", "HTTP": true, "HTTPS": true,
    "Upstream": {"Services": ["web"], "Port": SERVER_PORT, "Scheme": "http"}}]
}`

var otherHTTPProxies = []httpProxy{
	{name: "Caddy", command: "root/usr/bin/caddy run --adapter caddyfile --config NAME.conf", config: `{
  admin off
  auto_https off
  default_bind 127.0.0.1
}
(forward) {
  reverse_proxy 127.0.0.1:SERVER_PORT {
    transport http {
      keepalive_idle_conns_per_host 128
    }
  }
}
http://PLAIN {
  import forward
}
https://SECURE {
  tls pair.pem pair.pem
  import forward
}
`},
	{name: "nginx", command: "root/usr/sbin/nginx -e stderr -p . -c NAME.conf",
		config: `daemon off; master_process off; pid nginx.pid;
events { worker_connections 1024; }
http {
  access_log off; keepalive_requests 1000000; proxy_request_buffering off;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  upstream web { server 127.0.0.1:SERVER_PORT; keepalive 128; }
  server {
    listen PLAIN; listen SECURE ssl http2;
    ssl_certificate pair.pem; ssl_certificate_key pair.pem;
    location / { proxy_pass http://web; proxy_http_version 1.1; proxy_set_header Connection ""; }
  }
}
`},
	{name: "HAProxy", command: "root/usr/sbin/haproxy -db -f NAME.conf", config: `global
  maxconn 1024
listen web
  mode http
  timeout connect 5s
  timeout client 1m
  timeout server 1m
  bind PLAIN
  bind SECURE ssl crt pair.pem alpn h2
  server s 127.0.0.1:SERVER_PORT
`},
}

// proxies returns the selected proxies, this build's first.
func (o EdgeOptions) proxies() []httpProxy {
	const args = "/shoal-edge -control NAME.sock -http PLAIN -https SECURE"
	logging, counting := strings.Replace(edgeConfig, "LOG", "all", 1), strings.Replace(edgeConfig, "LOG", "off", 1)
	all := []httpProxy{
		{loggingEdge, "." + args, logging, o.Daemon},
		{countingEdge, o.Bin + args, counting, o.Daemon},
	}
	if o.Base != "" {
		all = append(all, httpProxy{"base", o.Base + args, counting, nil})
	}

	all = append(all, otherHTTPProxies...)
	return slices.DeleteFunc(all, func(p httpProxy) bool { return !o.Proxies.MatchString(p.name) })
}

// MeasureEdge measures shoal-edge and Debian's HTTP proxies on loopback. Each run starts all of them anew.
func MeasureEdge(ctx context.Context, o EdgeOptions, r *Report) error {
	dir := filepath.Join(o.Bin, "httpproxies")
	if _, err := fetchProxies(ctx, dir, "caddy"); err != nil {
		return err
	}
	if err := writeKeyPair(filepath.Join(dir, "pair.pem")); err != nil {
		return err
	}

	// Two processes of one file would each count half of its memory.
	if err := runCommand(ctx, dir, "cp", "../shoal-edge", "."); err != nil {
		return err
	}

	r.Subjects = []string{loggingEdge, countingEdge}
	server := httptest.NewServer(http.HandlerFunc(answerLoad))
	defer server.Close()

	for range o.Runs {
		if err := o.measureRun(ctx, dir, server.Listener.Addr().(*net.TCPAddr).Port, r); err != nil {
			return err
		}
	}

	return nil
}

func (o EdgeOptions) measureRun(ctx context.Context, dir string, serverPort int, r *Report) error {
	ctx, cancel := context.WithTimeout(ctx, edgeRunTimeout)
	defer cancel()

	var started []*runningProxy
	for _, spec := range o.proxies() {
		p, err := spec.start(ctx, dir, serverPort)
		if err != nil {
			return fmt.Errorf("%s: %w", spec.name, err)
		}
		defer p.stop()

		started = append(started, p)
	}

	time.Sleep(edgeSettleTime)
	if err := addMemory(started, "before any request", r); err != nil {
		return err
	}

	for _, load := range edgeLoads {
		if !o.Loads.MatchString(load.name()) {
			continue
		}
		if err := load.measure(ctx, started, r); err != nil {
			return err
		}
	}

	if err := addMemory(started, "after the loads", r); err != nil {
		return err
	}

	time.Sleep(edgeSettleTime) // an edge holds its last lines back for as long
	for _, p := range started {
		if err := p.endDaemon(r); err != nil {
			return err
		}
	}
	return nil
}

// writeKeyPair saves the certificate of package httptest with its key.
func writeKeyPair(file string) error {
	server := httptest.NewTLSServer(nil)
	defer server.Close()

	pair := server.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		return err
	}

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]})
	return os.WriteFile(file, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600)
}

// runningProxy is the process of an [httpProxy].
type runningProxy struct {
	name          string
	plain, secure string // addresses
	pid           int
	stop          func()
	daemon        *exec.Cmd // nil without one
	requests      int       // sent so far
}

// start starts the proxy on free ports, and waits until it accepts connections.
func (p httpProxy) start(ctx context.Context, dir string, serverPort int) (*runningProxy, error) {
	plain, secure, err := findFreeAddrs()
	if err != nil {
		return nil, err
	}

	file := strings.ReplaceAll(p.name, " ", "-")
	fill := strings.NewReplacer("NAME", file, "PLAIN", plain, "SECURE", secure, "SERVER_PORT", fmt.Sprint(serverPort))
	config := fill.Replace(p.config)
	if err := os.WriteFile(filepath.Join(dir, file+".conf"), []byte(config), 0o644); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	libs, _ := filepath.Glob(filepath.Join(dir, "root/usr/lib/*-linux-gnu"))
	args := strings.Fields(fill.Replace(p.command))
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = []string{"HOME=" + dir, "LD_LIBRARY_PATH=" + strings.Join(libs, ":")}
	cmd.Stdin = strings.NewReader(config)

	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		cancel()
		return nil, err
	}

	running := &runningProxy{name: p.name, plain: plain, secure: secure}
	running.pid = cmd.Process.Pid
	running.stop = func() {
		cancel()
		_ = cmd.Wait() // killed
	}

	err = running.waitForPorts(ctx)
	if err == nil && p.daemon != nil {
		daemonArgs := slices.Concat(p.daemon[1:], []string{file + ".sock", file + ".conf"})
		running.daemon = exec.CommandContext(ctx, p.daemon[0], daemonArgs...)
		running.daemon.Dir, running.daemon.Stderr = dir, os.Stderr
		err = running.daemon.Start()
	}
	if err != nil {
		running.stop()
		return nil, fmt.Errorf("%w\n%s", err, &output)
	}

	return running, nil
}

func findFreeAddrs() (plain, secure string, err error) {
	var addrs [2]string
	for i := range addrs {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", "", err
		}
		defer l.Close()

		addrs[i] = l.Addr().String()
	}
	return addrs[0], addrs[1], nil
}

func (p *runningProxy) waitForPorts(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, edgeStartTimeout)
	defer cancel()

	return poll(ctx, 20*time.Millisecond, func() error { return errors.Join(tryDial(p.plain), tryDial(p.secure)) })
}

func tryDial(addr string) error {
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return err
	}
	return conn.Close()
}

// endDaemon ends the proxy's daemon, if it has one, and adds the CPU time that it has taken.
func (p *runningProxy) endDaemon(r *Report) error {
	if p.daemon == nil {
		return nil
	}

	if err := p.daemon.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	if err := p.daemon.Wait(); err != nil {
		return fmt.Errorf("%s: %w", p.name, err)
	}

	used := p.daemon.ProcessState.UserTime() + p.daemon.ProcessState.SystemTime()
	r.Add(p.name, "the daemon's CPU per request", "µs", used.Seconds()*1e6/float64(p.requests))
	return nil
}

func addMemory(proxies []*runningProxy, when string, r *Report) error {
	for _, p := range proxies {
		mb, err := PSS(p.pid)
		if err != nil {
			return err
		}
		r.Add(p.name, "memory "+when, "MB", mb)
	}
	return nil
}
