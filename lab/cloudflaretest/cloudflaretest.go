// Package cloudflaretest is a stand-in for the part of Cloudflare's API that lists zones and changes their records. It
// follows Cloudflare's API reference, its pages on batches and on rate limits, and the error codes that users have
// reported. It has never been compared with the real service.
package cloudflaretest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// The tokens that an [API] knows.
const (
	Token         = "edit-0123456789abcdefghijklmnopqrstuvwxy"
	ReadOnlyToken = "read-0123456789abcdefghijklmnopqrstuvwxy"
)

// Path is where the API begins.
const Path = "/client/v4"

const (
	// maxBatch is the free plan's limit on the records in a batch.
	maxBatch       = 200
	defaultPerPage = 100
	maxPerPage     = 5_000_000
)

// Record is a record of the zone.
type Record struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Type    string `json:"type"`
	Content string `json:"content"`
	TTL     int    `json:"ttl"`
	Proxied bool   `json:"proxied"`
	Comment string `json:"comment,omitempty"`
}

// State is what a test may read and change.
type State struct {
	Zone    string
	ZoneID  string
	Records []Record
	// Requests counts all requests. While RetryAfter is set, each gets status 429 with that many seconds.
	Requests   int
	RetryAfter int
}

// API serves one account with one zone.
type API struct {
	mu     sync.Mutex
	state  State
	lastID int
}

// New returns an API with an empty zone.
func New(zone string) *API {
	return &API{state: State{Zone: zone, ZoneID: "023e105f4ecef8ad9ca31a8372d0c353"}}
}

// Edit calls fn while no request is served.
func (a *API) Edit(fn func(*State)) {
	a.mu.Lock()
	defer a.mu.Unlock()

	fn(&a.state)
}

type failure struct {
	status  int
	Code    int    `json:"code"`
	Message string `json:"message"`
}

type response struct {
	Success bool           `json:"success"`
	Errors  []*failure     `json:"errors"`
	Result  any            `json:"result"`
	Info    map[string]int `json:"result_info,omitempty"`
}

// ServeHTTP implements [http.Handler].
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.state.Requests++
	w.Header().Set("Content-Type", "application/json")
	if a.state.RetryAfter > 0 {
		w.Header().Set("Retry-After", strconv.Itoa(a.state.RetryAfter))
	}

	resp, failed := a.serve(r)
	resp.Success, resp.Errors = failed == nil, []*failure{}
	if failed != nil {
		resp.Errors = append(resp.Errors, failed)
		w.WriteHeader(failed.status)
	}
	_ = json.NewEncoder(w).Encode(resp)
}

func (a *API) serve(r *http.Request) (response, *failure) {
	token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	route := r.Method + " " + strings.Replace(r.URL.Path, a.state.ZoneID, "ID", 1)

	switch {
	case a.state.RetryAfter > 0:
		return response{}, &failure{429, 971, "Please wait and consider throttling your request speed"}
	case len(token) < len(Token):
		return response{}, &failure{400, 6003, "Invalid request headers"}
	case token != Token && token != ReadOnlyToken:
		return response{}, &failure{403, 9109, "Invalid access token"}
	case route == "GET "+Path+"/zones":
		zones := []map[string]string{}
		if name := r.FormValue("name"); name == "" || name == a.state.Zone {
			zones = append(zones, map[string]string{"id": a.state.ZoneID, "name": a.state.Zone, "status": "active"})
		}
		return response{Result: zones}, nil
	case route == "GET "+Path+"/zones/ID/dns_records":
		return a.listRecords(r), nil
	case route == "POST "+Path+"/zones/ID/dns_records/batch" && token == Token:
		return response{Result: struct{}{}}, a.runBatch(r)
	}

	return response{}, &failure{403, 10000, "Authentication error"}
}

// listRecords returns the first page.
func (a *API) listRecords(r *http.Request) response {
	records := []Record{}
	for _, record := range a.state.Records {
		if strings.HasSuffix(record.Name, strings.ToLower(r.FormValue("name.endswith"))) {
			records = append(records, record)
		}
	}

	perPage, _ := strconv.Atoi(r.FormValue("per_page"))
	perPage = min(cmp.Or(perPage, defaultPerPage), maxPerPage)
	info := map[string]int{"page": 1, "total_count": len(records),
		"total_pages": (len(records) + perPage - 1) / perPage}
	return response{Result: records[:min(len(records), perPage)], Info: info}
}

// runBatch runs deletes, patches and posts in that order. It keeps none of them if one fails.
func (a *API) runBatch(r *http.Request) *failure {
	var batch struct {
		Deletes, Posts []Record
		Patches        []json.RawMessage
	}
	if json.NewDecoder(r.Body).Decode(&batch) != nil {
		return &failure{400, 9207, "Request body is invalid."}
	}
	if len(batch.Deletes)+len(batch.Patches)+len(batch.Posts) > maxBatch {
		return &failure{400, 1004, "The batch has too many records."}
	}

	missing := &failure{404, 81044, "Record does not exist."}
	records := slices.Clone(a.state.Records)
	find := func(id string) int { return slices.IndexFunc(records, func(r Record) bool { return r.ID == id }) }

	for _, target := range batch.Deletes {
		i := find(target.ID)
		if i < 0 {
			return missing
		}
		records = slices.Delete(records, i, i+1)
	}

	for _, patch := range batch.Patches {
		var target Record
		if json.Unmarshal(patch, &target) != nil || find(target.ID) < 0 {
			return missing
		}

		i := find(target.ID)
		_ = json.Unmarshal(patch, &records[i])
		if failed := checkRecord(&records[i], slices.Concat(records[:i], records[i+1:])); failed != nil {
			return failed
		}
	}

	for _, record := range batch.Posts {
		a.lastID++
		record.ID = fmt.Sprintf("%032x", a.lastID)
		if !strings.HasSuffix("."+record.Name, "."+a.state.Zone) {
			record.Name += "." + a.state.Zone
		}
		if failed := checkRecord(&record, records); failed != nil {
			return failed
		}
		records = append(records, record)
	}

	a.state.Records = records
	return nil
}

// checkRecord also gives a proxied record the automatic TTL.
func checkRecord(r *Record, others []Record) *failure {
	addr, _ := netip.ParseAddr(r.Content)
	switch {
	case r.TTL != 1 && (r.TTL < 60 || r.TTL > 86400):
		return &failure{400, 9021, "TTL must be between 60 and 86400 seconds, or 1 for Automatic."}
	case r.Type == "A" && !addr.Is4(), r.Type == "AAAA" && !addr.Is6():
		return &failure{400, 9005, "Content for " + r.Type + " record must be a valid address."}
	case r.Type == "TXT" && !strings.HasPrefix(r.Content, `"`): // the reference demands it; the service only warns
		return &failure{400, 1004, "The content must consist of quoted character strings."}
	case r.Type == "TXT" && r.Proxied:
		return &failure{400, 9004, "This record type cannot be proxied."}
	case r.Proxied:
		r.TTL = 1
	}

	for _, other := range others {
		switch {
		case other.Name != r.Name:
		case other.Type == r.Type && other.Content == r.Content:
			return &failure{400, 81058, "An identical record already exists."}
		case other.Type == "CNAME" && r.Type != "TXT":
			return &failure{400, 81054, "A CNAME record with that host already exists."}
		}
	}
	return nil
}
