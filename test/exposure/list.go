package exposure

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// This file reads the output of `shoal ports` as a person would, and compares it with the results of requests.

// portList has the tables of `shoal ports`.
type portList struct {
	Ports     []portRow
	Endpoints []endpointRow
	Locks     []struct{ Address, Class, State string }
}

// lacksHTTPS reports whether a request may meet a sign-in over HTTP. That admits nobody, so it shows no other check.
func (l portList) lacksHTTPS(r request) bool {
	return r.scheme == "http" && slices.ContainsFunc(l.Endpoints, func(row endpointRow) bool {
		return strings.HasPrefix("http://"+r.host+r.path, row.Address) && slices.Contains(row.Access, "sign-in")
	})
}

func (l portList) hasBlockingLock() bool {
	for _, lock := range l.Locks {
		if lock.State == "blocking" {
			return true
		}
	}
	return false
}

type portRow struct {
	Port, Service string
	At, From      []string
}

type endpointRow struct {
	Address          string
	Services, Access []string
}

func (l portList) String() string {
	text := "The list:\n"
	for _, row := range l.Ports {
		if strings.HasPrefix(row.Service, Stack) {
			text += fmt.Sprintf("  %v\n", row)
		}
	}
	for _, row := range l.Endpoints {
		text += fmt.Sprintf("  %v\n", row)
	}
	return text
}

func (t *Tester) fetchList() (list portList, err error) {
	output, err := t.swarm.Run(Admin, "ports", "--format=json")
	if err == nil {
		err = json.Unmarshal([]byte(output), &list)
	}
	if err != nil {
		return list, fmt.Errorf("shoal ports: %w: %s", err, output)
	}
	return list, nil
}

// checkList returns an error for the first request whose result differs from what the list leads one to expect.
// Without a file, it leaves out the visitors whom only some versions of the middlewares admit.
func (t *Tester) checkList(list portList, f *composeFile, res results) error {
	hasFile := f != nil
	if !hasFile {
		f = &composeFile{users: users[:1], clients: []Source{Office}}
	}

	for _, r := range t.requests {
		if !hasFile && r.port == 0 && (r.user == users[1] || r.from == Partner) {
			continue
		}

		check := t.checkSite
		if r.port != 0 {
			check = t.checkPort
		}

		if err := check(list, f, r, res); err != nil {
			return fmt.Errorf("the request from %s reaches %q, but %w\n%s", r, res[r], err, list)
		}
	}

	// Without this, an empty list would be true of a stack that serves nothing.
	for _, r := range f.routes {
		if !slices.ContainsFunc(list.Endpoints, func(e endpointRow) bool { return e.site() == r.host+r.path }) {
			return fmt.Errorf("the list lacks %s\n%s", r.host+r.path, list)
		}
	}
	return nil
}

func (e endpointRow) site() string { return strings.TrimPrefix(e.Address, "http://") }

// scheme returns the one that the row promises. A row for HTTPS may hold for HTTP too.
func (e endpointRow) scheme() string {
	if e.site() != e.Address {
		return "http"
	}
	return "https"
}

func (t *Tester) checkSite(list portList, f *composeFile, r request, res results) error {
	// A request belongs to the row with the longest path that includes its own. Of two, it takes that for its scheme.
	var longest, longestSecure endpointRow
	for _, row := range list.Endpoints {
		if !strings.HasPrefix(r.host+r.path+"/", row.site()+"/") {
			continue
		}

		isOwnAddress := strings.TrimSuffix(r.host+r.path, "/") == row.site() && r.scheme == row.scheme()
		lacksHTTPS := r.scheme == "http" && slices.Contains(row.Access, "sign-in") // the deploy warns of that
		isAdmitted := t.admits(row, f, r.visitor) && !lacksHTTPS
		if isOwnAddress && (isAdmitted != (res[r] != "") || (isAdmitted && !slices.Contains(row.Services, res[r]))) {
			return fmt.Errorf("its row is %v", row)
		}

		if len(row.site()) > len(longest.site()) || (row.site() == longest.site() && row.scheme() == r.scheme) {
			longest = row
		}
		if len(row.site()) > len(longestSecure.site()) && row.scheme() == "https" {
			longestSecure = row
		}
	}

	// A row for plain HTTP may or may not take the requests over HTTPS from a shorter one.
	explains := func(row endpointRow) bool {
		return slices.Contains(row.Services, res[r]) && t.admits(row, f, r.visitor)
	}
	if res[r] == "" || explains(longest) || (r.scheme == "https" && explains(longestSecure)) {
		return nil
	}
	return fmt.Errorf("its row is %v", longest)
}

// admits reports whether a visitor has all that a row asks for. The row only names a middleware, which f defines.
func (t *Tester) admits(row endpointRow, f *composeFile, v visitor) bool {
	return !slices.ContainsFunc(row.Access, func(words string) bool {
		switch addresses, isList := strings.CutPrefix(words, "from "); {
		case isList:
			return !includes(strings.Split(addresses, ", "), t.swarm.AddressOf(v.from))
		case words == "sign-in":
			return !v.hasToken
		case words == "login "+loginName:
			return !slices.Contains(f.users, v.user)
		case words == "IP allowlist "+allowlistName:
			return !slices.Contains(f.clients, v.from)
		}
		return !strings.HasPrefix(words, "anyone")
	})
}

// includes reports whether a list of addresses and subnets has an address.
func includes(entries []string, address string) bool {
	return slices.ContainsFunc(entries, func(entry string) bool {
		subnet, _ := netip.ParsePrefix(entry) // the zero subnet has no address
		return entry == "any" || entry == address || subnet.Contains(netip.MustParseAddr(address))
	})
}

func (t *Tester) checkPort(list portList, f *composeFile, r request, res results) error {
	name, listed := fmt.Sprint(r.port, "/tcp"), ""
	for _, row := range list.Ports {
		isListening := len(row.At) == 0 || includes(row.At, r.host)
		if row.Port == name && isListening && (r.from.isNode() || includes(row.From, t.swarm.AddressOf(r.from))) {
			listed = row.Service
		}
	}
	if listed != res[r] {
		return fmt.Errorf("the first table has %q", listed)
	}
	if r.from.isNode() {
		return nil
	}

	// The second table has the ports that lead around a site's checks. It does not say on which node they are.
	i := slices.IndexFunc(list.Endpoints, func(row endpointRow) bool { return row.Address == name })
	hasCheck := func(row endpointRow) bool {
		return slices.Contains(row.Services, listed) && !t.admits(row, f, stranger)
	}
	isReached := res.hasAny(func(other request) bool { return other.port == r.port && other.from == r.from })
	switch {
	case i >= 0 && t.admits(list.Endpoints[i], f, r.visitor) != isReached:
		return fmt.Errorf("its row is %+v", list.Endpoints[i])
	case i < 0 && slices.ContainsFunc(list.Endpoints, hasCheck):
		return fmt.Errorf("the second table lacks %s", name)
	}
	return nil
}
