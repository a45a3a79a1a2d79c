package firewall

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
)

// maxRulesetSize limits the JSON that is parsed, in bytes. It allows for about 100,000 rules.
const maxRulesetSize = 64 << 20

// Ruleset holds the filter rules of other programs.
type Ruleset struct {
	baseChains []*chain
	chains     map[chainKey]*chain

	firewalldHandle   uint64 // of its table
	isFirewalldLocked bool   // its table has the flag "owner", so no other program can change it
	assumesZone       bool   // trace as if firewalld had our zone
}

// IsEmpty reports whether no other program filters packets.
func (r *Ruleset) IsEmpty() bool { return len(r.baseChains) == 0 }

// identifier matches the names that nft accepts without quoting.
var identifier = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9/\\_.-]*$`)

type tableKey struct{ family, table string }

func (k tableKey) String() string { return k.family + " " + k.table }

type chainKey struct {
	tableKey
	name string
}

func (k chainKey) String() string { return k.tableKey.String() + " " + k.name }

type chain struct {
	chainKey
	hook  string // "" unless it is a base chain
	drop  bool   // whether the policy is drop
	rules []*rule
}

// isOfIptables reports whether c is a built-in chain of iptables' filter table.
func (c *chain) isOfIptables() bool {
	return c.family != "inet" && c.table == "filter" && c.name == strings.ToUpper(c.hook)
}

type rule struct {
	handle  uint64
	exprs   []map[string]any
	matches []extension // further conditions
	isOwn   bool
	side    string // of one of ours that is yet to be added; see newAccept
}

// Read lists the host's rules with nft. A host without that program has none, or the error is a [*NoNftError].
func Read(ctx context.Context, nft Nft) (*Ruleset, error) {
	// -t omits the elements of named sets, which may hold millions of addresses.
	out, err := nft(ctx, "", "-j", "-t", "list", "ruleset")
	if errors.Is(err, exec.ErrNotFound) {
		return &Ruleset{}, checkUnfiltered()
	}
	if err != nil {
		return nil, fmt.Errorf("list the host's packet filter: %w", err)
	}

	r, err := parseRuleset(out)
	if err != nil {
		return nil, err
	}
	if err := r.readExtensions(); err != nil {
		return nil, fmt.Errorf("list the rules of iptables: %w", err)
	}

	return r, nil
}

// parseRuleset parses the output of `nft -j list ruleset`, skipping Shoal's own tables.
func parseRuleset(data []byte) (*Ruleset, error) {
	if len(data) > maxRulesetSize {
		return nil, fmt.Errorf("the host's packet filter has more than %d MB of rules", maxRulesetSize>>20)
	}

	var list struct {
		Nftables []struct {
			Table *struct {
				Name   string
				Handle uint64
				Flags  any
			}
			Chain *struct {
				Family string
				Table  string
				Name   string
				Hook   string
				Policy string
			}
			Rule *struct {
				Family  string
				Table   string
				Chain   string
				Comment string
				Handle  uint64
				Expr    []map[string]any
			}
		}
	}
	if err := json.Unmarshal(data, &list); err != nil {
		return nil, fmt.Errorf("parse nft output: %w", err)
	}

	r := &Ruleset{chains: map[chainKey]*chain{}}
	for _, o := range list.Nftables {
		switch {
		case o.Table != nil && o.Table.Name == firewalldTable.table:
			r.firewalldHandle, r.isFirewalldLocked = o.Table.Handle, o.Table.Flags != nil
		case o.Chain != nil && o.Chain.Table != ownTable && filtersIP(o.Chain.Family):
			c := &chain{
				chainKey: chainKey{tableKey{o.Chain.Family, o.Chain.Table}, o.Chain.Name},
				hook:     o.Chain.Hook,
				drop:     o.Chain.Policy == "drop",
			}
			r.chains[c.chainKey] = c
			if c.hook != "" {
				r.baseChains = append(r.baseChains, c)
			}
		case o.Rule != nil && o.Rule.Table != ownTable:
			if c := r.chains[chainKey{tableKey{o.Rule.Family, o.Rule.Table}, o.Rule.Chain}]; c != nil {
				isOwn := o.Rule.Comment == ruleComment
				c.rules = append(c.rules, &rule{handle: o.Rule.Handle, exprs: o.Rule.Expr, isOwn: isOwn})
			}
		}
	}

	return r, nil
}

// filtersIP reports whether tables of the nftables family see IPv4 or IPv6 packets.
func filtersIP(family string) bool { return family == "ip" || family == "ip6" || family == "inet" }
