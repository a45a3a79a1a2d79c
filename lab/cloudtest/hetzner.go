package cloudtest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"
	"golang.org/x/crypto/ssh"
)

// The comments on Hetzner's behavior cite "the reference", https://docs.hetzner.cloud/reference/cloud, by operation.

// The tokens that [Hetzner] accepts.
const (
	HetznerToken         = "token-of-the-mock"
	HetznerReadOnlyToken = "read-only-token-of-the-mock"
)

// defaultServerLimit stands for an account's limit, which only Hetzner's console shows (hetznercloud/cli, issue 91).
const defaultServerLimit = 10

var (
	labelValue = regexp.MustCompile(`^([a-zA-Z0-9]([\w.-]{0,61}[a-zA-Z0-9])?)?$`)
	hostName   = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9.-]{0,61}[a-zA-Z0-9])?$`)
)

// Hetzner is a project of Hetzner Cloud. It decodes requests strictly, with the types of Hetzner's SDK.
type Hetzner struct {
	hosts Hosts
	mux   *http.ServeMux

	mu          sync.Mutex // guards the rest
	requests    int
	lastID      int64
	servers     []*hetznerServer
	serverLimit int
	addresses   []*hetznerAddress
	groups      []*schema.PlacementGroup
	keys        []*schema.SSHKey
	actions     map[int64]time.Time // when each began
	// lockedAt is when the latest action on a resource began.
	lockedAt map[int64]time.Time
}

type hetznerServer struct {
	schema.Server
	host int // 0 for a server that never boots
}

// hetznerRefusal is an error response.
type hetznerRefusal struct {
	status int
	code   string
}

var (
	notFound   = hetznerRefusal{http.StatusNotFound, "not_found"}
	invalid    = hetznerRefusal{http.StatusBadRequest, "invalid_input"}
	nameIsUsed = hetznerRefusal{http.StatusConflict, "uniqueness_error"}
	locked     = hetznerRefusal{http.StatusLocked, "locked"}
	protected  = hetznerRefusal{http.StatusLocked, "protected"}
	overLimit  = hetznerRefusal{http.StatusForbidden, "resource_limit_exceeded"}
)

// NewHetzner returns a project with an unlabelled server "prod-2", whose name a swarm "prod" would like to have.
func NewHetzner(hosts Hosts) *Hetzner {
	h := &Hetzner{hosts: hosts, mux: http.NewServeMux(), serverLimit: defaultServerLimit}
	h.actions, h.lockedAt = map[int64]time.Time{}, map[int64]time.Time{}
	h.servers = []*hetznerServer{{Server: schema.Server{ID: h.newID(), Name: "prod-2", Status: "running"}}}

	for pattern, handle := range map[string]func(*http.Request) any{
		"GET /actions":                           h.listActions,
		"GET /pricing":                           describePricing,
		"GET /server_types":                      listServerTypes,
		"GET /servers":                           h.listServers,
		"POST /servers":                          h.createServer,
		"GET /servers/{id}":                      h.getServer,
		"PUT /servers/{id}":                      h.updateServer,
		"DELETE /servers/{id}":                   h.deleteServer,
		"GET /floating_ips":                      h.listAddresses,
		"POST /floating_ips":                     h.createAddress,
		"PUT /floating_ips/{id}":                 h.updateAddress,
		"DELETE /floating_ips/{id}":              h.deleteAddress,
		"POST /floating_ips/{id}/actions/assign": h.assignAddress,
		"GET /ssh_keys":                          h.listKeys,
		"POST /ssh_keys":                         h.createKey,
		"DELETE /ssh_keys/{id}":                  h.deleteKey,
		"GET /locations":                         listLocations,
		"GET /images":                            listHetznerImages,
		"GET /placement_groups":                  h.listPlacementGroups,
		"POST /placement_groups":                 h.createPlacementGroup,
		"DELETE /placement_groups/{id}":          h.deletePlacementGroup,

		"POST /floating_ips/{id}/actions/unassign":          h.unassignAddress,
		"POST /floating_ips/{id}/actions/change_protection": h.protectAddress,
		"POST /servers/{id}/actions/change_protection":      h.protectServer,
	} {
		h.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { writeHetzner(w, r, handle(r)) })
	}
	return h
}

// Environment implements [Account].
func (*Hetzner) Environment(url string) []string {
	return []string{"HCLOUD_ENDPOINT=" + url, "HCLOUD_TOKEN=" + HetznerToken}
}

// List implements [Account].
func (h *Hetzner) List() (lines []string) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.advance()
	lock := map[bool]string{true: " protected"}
	for _, s := range h.servers {
		lines = append(lines, fmt.Sprint("server ", s.Name, " ", s.ID, " ", s.Status, " ", s.Labels,
			lock[s.Protection.Delete]))
	}
	for _, a := range h.addresses {
		lines = append(lines, fmt.Sprint("floating IP ", a.Name, " at ", *cmp.Or(a.Server, new(int64)), " ", a.Labels,
			lock[a.Protection.Delete]))
	}
	for _, g := range h.groups {
		lines = append(lines, fmt.Sprint("placement group ", g.Name, " ", g.Servers, " ", g.Labels))
	}
	for _, k := range h.keys {
		lines = append(lines, fmt.Sprint("SSH key ", k.Name, " ", k.Labels))
	}

	slices.Sort(lines)
	return lines
}

// SetServerLimit sets how many servers the project may have.
func (h *Hetzner) SetServerLimit(limit int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.serverLimit = limit
}

// PowerOff makes the project list the server of host n as off. The caller cuts the host's power.
func (h *Hetzner) PowerOff(n int) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for _, s := range h.servers {
		if s.host == n {
			s.Status = "off"
		}
	}
}

// Destroy deletes the server of host n, as a person does who lifts its protection in Hetzner's console. It stops the
// host, and the server is no longer listed when it returns.
func (h *Hetzner) Destroy(n int) {
	h.mu.Lock()
	defer h.mu.Unlock()

	if i := slices.IndexFunc(h.servers, func(s *hetznerServer) bool { return s.host == n }); i >= 0 {
		h.beginDeletion(h.servers[i])
		h.servers = slices.Delete(h.servers, i, i+1)
	}
}

func (h *Hetzner) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	defer h.mu.Unlock()

	h.advance()
	h.requests++
	switch token := r.Header.Get("Authorization"); {
	case token != "Bearer "+HetznerToken && token != "Bearer "+HetznerReadOnlyToken:
		writeHetzner(w, r, hetznerRefusal{http.StatusUnauthorized, "unauthorized"})
	case token != "Bearer "+HetznerToken && r.Method != http.MethodGet: // the reference, "Errors"
		writeHetzner(w, r, hetznerRefusal{http.StatusForbidden, "forbidden"})
	case h.requests%throttleEvery == 0:
		writeHetzner(w, r, hetznerRefusal{http.StatusTooManyRequests, "rate_limit_exceeded"})
	default:
		h.mux.ServeHTTP(w, r)
	}
}

func writeHetzner(w http.ResponseWriter, r *http.Request, body any) {
	if body == nil {
		w.WriteHeader(http.StatusNoContent)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	if refusal, ok := body.(hetznerRefusal); ok {
		w.WriteHeader(refusal.status)
		body = map[string]any{"error": map[string]string{"code": refusal.code, "message": "refused by the mock"}}
	} else if r.Method == http.MethodPost {
		w.WriteHeader(http.StatusCreated)
	}
	_ = json.NewEncoder(w).Encode(body) // the client may be gone
}

// advance finishes the actions that are due.
func (h *Hetzner) advance() {
	h.servers = slices.DeleteFunc(h.servers, func(s *hetznerServer) bool {
		return s.Status == "deleting" && isDue(h.lockedAt[s.ID])
	})
	for _, s := range h.servers {
		if s.Status == "initializing" && isDue(s.Created) { // whether or not its system has booted
			s.Status = "running"
		}
	}

	for _, g := range h.groups {
		g.Servers = slices.DeleteFunc(g.Servers, func(id int64) bool { return h.findServer(id) == nil })
	}
	for _, a := range h.addresses {
		if !a.detachesAt.IsZero() && !time.Now().Before(a.detachesAt) {
			a.Server, a.detachesAt = nil, time.Time{}
		}
	}
}

func (h *Hetzner) newID() int64 {
	h.lastID++
	return h.lastID
}

// startAction locks a resource for a while.
func (h *Hetzner) startAction(resource int64) schema.Action {
	id := h.newID()
	h.actions[id], h.lockedAt[resource] = time.Now(), time.Now()
	return schema.Action{ID: id, Status: "running"}
}

func (h *Hetzner) listActions(r *http.Request) any {
	var actions []schema.Action
	for _, text := range r.URL.Query()["id"] {
		id, _ := strconv.ParseInt(text, 10, 64)
		if began, exists := h.actions[id]; exists && isDue(began) {
			actions = append(actions, schema.Action{ID: id, Status: "success"})
		} else if exists {
			actions = append(actions, schema.Action{ID: id, Status: "running"})
		}
	}
	return listPage(r, "actions", actions)
}

func listPage[T any](r *http.Request, key string, items []T) any {
	number, _ := strconv.Atoi(cmp.Or(r.URL.Query().Get("page"), "1"))
	page, hasMore := cutPage(items, max(number-1, 0))
	pagination := schema.MetaPagination{Page: number, PerPage: pageSize, TotalEntries: len(items)}
	if hasMore {
		pagination.NextPage = number + 1
	}
	return map[string]any{key: append([]T{}, page...), "meta": schema.Meta{Pagination: &pagination}}
}

// isListed reports whether a list has a resource. The mock knows only selectors of the forms KEY and KEY=VALUE.
func isListed(r *http.Request, name string, labels map[string]string, created time.Time) bool {
	query := r.URL.Query()
	key, wanted, hasValue := strings.Cut(query.Get("label_selector"), "=")
	value, isSelected := labels[key]
	if hasValue || key == "" {
		isSelected = value == wanted
	}
	return isDue(created) && cmp.Or(query.Get("name"), name) == name && isSelected
}

// decode reports whether a request's body fits v.
func decode(r *http.Request, v any) bool {
	body, err := io.ReadAll(r.Body)
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()

	var labelled struct{ Labels map[string]string }
	if err != nil || decoder.Decode(v) != nil || json.Unmarshal(body, &labelled) != nil {
		return false
	}

	for _, value := range labelled.Labels {
		if !labelValue.MatchString(value) {
			return false
		}
	}
	return true
}

func readLabels(labels *map[string]string) map[string]string {
	return *cmp.Or(labels, &map[string]string{})
}

func pathID(r *http.Request) int64 {
	id, _ := strconv.ParseInt(r.PathValue("id"), 10, 64)
	return id
}

func (h *Hetzner) listKeys(r *http.Request) any {
	return listPage(r, "ssh_keys", slices.DeleteFunc(slices.Clone(h.keys), func(k *schema.SSHKey) bool {
		hasFingerprint := cmp.Or(r.URL.Query().Get("fingerprint"), k.Fingerprint) == k.Fingerprint
		return !hasFingerprint || !isListed(r, k.Name, k.Labels, k.Created)
	}))
}

func (h *Hetzner) createKey(r *http.Request) any {
	var req schema.SSHKeyCreateRequest
	isValid := decode(r, &req)
	parsed, _, _, _, err := ssh.ParseAuthorizedKey([]byte(req.PublicKey))
	if !isValid || err != nil {
		return invalid
	}

	key := &schema.SSHKey{
		ID:          h.newID(),
		Name:        req.Name,
		Fingerprint: ssh.FingerprintLegacyMD5(parsed),
		PublicKey:   req.PublicKey,
		Labels:      readLabels(req.Labels),
		Created:     time.Now(),
	}
	collides := func(k *schema.SSHKey) bool { return k.Name == key.Name || k.Fingerprint == key.Fingerprint }
	if slices.ContainsFunc(h.keys, collides) {
		return nameIsUsed
	}

	h.keys = append(h.keys, key)
	return schema.SSHKeyCreateResponse{SSHKey: *key}
}

func (h *Hetzner) findKey(id int64) int {
	return slices.IndexFunc(h.keys, func(k *schema.SSHKey) bool { return k.ID == id })
}

func (h *Hetzner) deleteKey(r *http.Request) any {
	i := h.findKey(pathID(r))
	if i < 0 {
		return notFound
	}

	h.keys = slices.Delete(h.keys, i, i+1)
	return nil
}
