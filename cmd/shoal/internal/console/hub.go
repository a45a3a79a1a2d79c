package console

import (
	"context"
	"crypto/rand"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/internal/api/console/wire"
)

// cardTimeout leaves time for a new SSH connection. No card waits for another.
const cardTimeout = 10 * time.Second

//go:embed hub.html
var hubPage string

// hub takes the browser from one swarm's console to another's. It is a site with a page of the client's own, so that
// no script from one swarm's manager ever sees a key to another swarm.
type hub struct {
	site    *site
	proxies []*proxy // the current context's comes first
}

// startHub serves all swarms until ctx is done, the first one at the given port.
func startHub(ctx context.Context, swarms []Swarm, port uint16) (h *hub, err error) {
	h = &hub{}
	for _, swarm := range swarms {
		p, err := startProxy(ctx, swarm, port)
		if err != nil {
			return nil, err
		}

		p.site.mux.HandleFunc("GET /api/swarms", func(w http.ResponseWriter, r *http.Request) { h.serveCards(w, r, p) })
		h.proxies = append(h.proxies, p)
		port = 0
	}

	if len(swarms) == 1 { // there is nowhere to switch to
		h.site = h.proxies[0].site
		return h, nil
	}

	h.site, err = startSite(ctx, "", 0)
	if err != nil {
		return nil, err
	}

	h.site.mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) { servePage(w, hubPage) })
	h.site.mux.HandleFunc("POST /api/link", h.serveLink)
	return h, nil
}

// newLink returns a link that signs a browser in once, and opens the current context.
func (h *hub) newLink() string { return h.site.newLink() }

// servePage serves one of the client's own pages.
func servePage(w http.ResponseWriter, page string) {
	nonce := rand.Text()
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Security-Policy", "default-src 'none'; script-src 'nonce-"+nonce+"'; "+
		"style-src 'self' 'nonce-"+nonce+"'; img-src 'self'; connect-src 'self'; frame-ancestors 'none'")
	_, _ = io.WriteString(w, strings.ReplaceAll(page, "NONCE", nonce))
}

// serveLink responds with a new link to the named context or, without a name, to the current one.
func (h *hub) serveLink(w http.ResponseWriter, r *http.Request) {
	name := r.URL.Query().Get("context")
	for _, p := range h.proxies {
		if name == "" || name == p.swarm.Name {
			writeJSON(w, http.StatusOK, struct{ Link string }{p.site.newLink()})
			return
		}
	}

	writeError(w, http.StatusNotFound, fmt.Sprintf(`context %q did not exist when "shoal console" started`, name))
}

// serveCards sends a card for each swarm at once, and again when its manager has responded or failed.
func (h *hub) serveCards(w http.ResponseWriter, r *http.Request, current *proxy) {
	ctx, cancel := context.WithTimeoutCause(r.Context(), cardTimeout, fmt.Errorf("no response within %s", cardTimeout))
	defer cancel()

	w.Header().Set("Content-Type", "application/x-ndjson")
	w.Header().Set("Cache-Control", "no-store")
	send := func(card wire.SwarmCard) { // if the browser is gone, ctx ends
		_ = json.NewEncoder(w).Encode(card)
		_ = http.NewResponseController(w).Flush()
	}

	filled := make(chan wire.SwarmCard)
	for _, p := range h.proxies {
		card := h.newCard(p.swarm, p == current)
		send(card)
		go func() {
			status, err := p.fetchStatus(ctx)
			if err != nil {
				card.Error = err.Error()
			}

			card.Status = status
			filled <- card
		}()
	}

	for range h.proxies {
		send(<-filled)
	}
}

func (h *hub) newCard(swarm Swarm, isCurrent bool) wire.SwarmCard {
	card := wire.SwarmCard{
		Name:    swarm.Name,
		Host:    swarm.Host,
		Current: isCurrent,
		URL:     h.site.origin() + "/?context=" + url.QueryEscape(swarm.Name),
	}
	if isCurrent {
		card.URL = "/"
	}

	if u, err := url.Parse(swarm.Host); err == nil && u.Scheme == "ssh" {
		name := swarm.Name
		if name == "default" { // from --host; the name is reserved
			name = "swarm"
		}
		card.Connect = "shoal context create " + name + " --docker " + advice.Quote("host="+swarm.Host)
	}

	return card
}
