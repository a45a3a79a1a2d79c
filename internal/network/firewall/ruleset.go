package firewall

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
)

// maxRulesetSize limits the JSON that is parsed, in bytes. It allows for about 100,000 rules.
const maxRulesetSize = 64 << 20

// Ruleset holds the filter rules of other programs.
type Ruleset struct {
	baseChains []*chain
	chains     map[chainKey]*chain
	ownRules   []ownRule
}

// identifier matches the names that nft accepts without quoting.
var identifier = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9/\\_.-]*$`)

type chainKey struct{ family, table, name string }

type chain struct {
	chainKey
	hook  string // "" unless it is a base chain
	drop  bool   // whether the policy is drop
	rules [][]map[string]any
}

// ownRule locates one of our rules in another program's chain.
type ownRule struct {
	chainKey
	handle int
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
	return parseRuleset(out)
}

// parseRuleset parses the output of `nft -j list ruleset`, skipping Shoal's own tables.
func parseRuleset(data []byte) (*Ruleset, error) {
	if len(data) > maxRulesetSize {
		return nil, fmt.Errorf("the host's packet filter has more than %d MB of rules", maxRulesetSize>>20)
	}

	var list struct {
		Nftables []struct {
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
				Handle  int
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
		case o.Chain != nil && o.Chain.Table != ownTable && filtersIP(o.Chain.Family):
			c := &chain{
				chainKey: chainKey{o.Chain.Family, o.Chain.Table, o.Chain.Name},
				hook:     o.Chain.Hook,
				drop:     o.Chain.Policy == "drop",
			}
			r.chains[c.chainKey] = c
			if c.hook != "" {
				r.baseChains = append(r.baseChains, c)
			}
		case o.Rule != nil && o.Rule.Table != ownTable:
			k := chainKey{o.Rule.Family, o.Rule.Table, o.Rule.Chain}
			if c := r.chains[k]; c != nil {
				c.rules = append(c.rules, o.Rule.Expr)
			}

			if o.Rule.Comment == ruleComment && identifier.MatchString(k.table+k.name) {
				r.ownRules = append(r.ownRules, ownRule{k, o.Rule.Handle})
			}
		}
	}

	return r, nil
}

// filtersIP reports whether tables of the nftables family see IPv4 or IPv6 packets.
func filtersIP(family string) bool { return family == "ip" || family == "ip6" || family == "inet" }
