// Command traefik prints the configuration that Traefik's Swarm provider discovers, one line of JSON per change.
//
// It runs the real provider with its defaults, so it connects to Docker's socket as a containerized Traefik does. It
// proxies nothing.
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"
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

	out := json.NewEncoder(os.Stdout)
	for m := range found {
		if err := out.Encode(m.Configuration.HTTP); err != nil {
			log.Fatal(err)
		}
	}
}
