// Command traefik prints what Traefik's provider for Swarm finds, a line of JSON with each change of it.
//
// It is the provider of Traefik's own module, with its defaults: it asks the socket that a Docker host has, as the
// Traefik that runs in a container does. It proxies nothing: what a proxy would be told is what the tests look at.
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
	p.RefreshSeconds = ptypes.Duration(time.Second) // tests need not wait for 15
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
