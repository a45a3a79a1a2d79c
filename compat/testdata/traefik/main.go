// Command traefik prints the configuration that Traefik's Swarm provider discovers, one line of JSON per change.
//
// It runs the real provider with its defaults, so it connects to Docker's socket as a containerized Traefik does. With
// --entrypoints.web.address=ADDRESS, it passes all requests there to the first server that it has found. It ignores
// Traefik's other flags.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"

	ptypes "github.com/traefik/paerser/types"
	"github.com/traefik/traefik/v3/pkg/config/dynamic"
	"github.com/traefik/traefik/v3/pkg/provider/docker"
	"github.com/traefik/traefik/v3/pkg/safe"
)

func main() {
	p := &docker.SwarmProvider{}
	p.SetDefaults()
	p.RefreshSeconds = ptypes.Duration(time.Second) // the default is 15 s
	if err := p.Init(); err != nil {
		log.Fatal(err)
	}

	found := make(chan dynamic.Message)
	if err := p.Provide(found, safe.NewPool(context.Background())); err != nil {
		log.Fatal(err)
	}

	var latest atomic.Pointer[dynamic.HTTPConfiguration]
	latest.Store(&dynamic.HTTPConfiguration{})
	for _, arg := range os.Args[1:] {
		if address, ok := strings.CutPrefix(arg, "--entrypoints.web.address="); ok {
			go func() { log.Fatal(http.ListenAndServe(address, newProxy(&latest))) }()
		}
	}

	out := json.NewEncoder(os.Stdout)
	for m := range found {
		latest.Store(m.Configuration.HTTP)
		if err := out.Encode(m.Configuration.HTTP); err != nil {
			log.Fatal(err)
		}
	}
}

// newProxy returns a handler that answers 502 while there is no server.
func newProxy(latest *atomic.Pointer[dynamic.HTTPConfiguration]) http.Handler {
	return &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		for _, service := range latest.Load().Services {
			if service.LoadBalancer == nil || len(service.LoadBalancer.Servers) == 0 {
				continue
			}

			if server, err := url.Parse(service.LoadBalancer.Servers[0].URL); err == nil {
				r.SetURL(server)
				r.Out.Host = r.In.Host
			}
		}
	}}
}
