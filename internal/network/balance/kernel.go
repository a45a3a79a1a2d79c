package balance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/google/nftables"

	"shoal.dev/shoal/internal/network/ruleset"
)

// nftTimeout bounds one run of the nft program. Loading 100,000 elements takes about a second.
const nftTimeout = 30 * time.Second

// runNft executes text with the nft program, as one transaction.
func (t *Table) runNft(ctx context.Context, text string) error {
	ctx, cancel := context.WithTimeout(ctx, nftTimeout)
	defer cancel()
	return t.cfg.NetNS.Do(func() error {
		cmd := exec.CommandContext(ctx, "nft", "-f", "-")
		cmd.Stdin = strings.NewReader(text)
		out, err := cmd.CombinedOutput()
		switch {
		case errors.Is(err, exec.ErrNotFound):
			return errors.New("the program nft is not installed; install the package nftables")
		case err != nil:
			return fmt.Errorf("nft: %w: %s", err, bytes.TrimSpace(out))
		}

		return nil
	})
}

// tables lists our tables, and the sets whose elements are checked for drift.
func (t *Table) tables() []ruleset.Table {
	sets := slices.Concat(hostSets, hostMaps,
		[]string{"zones", "marks", "nodes", "ports", "closed", "masked", "vnis", "senders"})
	list := []ruleset.Table{
		{
			Family:      byte(nftables.TableFamilyIPv4),
			Name:        tableName,
			Sets:        sets,
			DynamicSets: []string{connectionsSet},
		},
		{Family: byte(nftables.TableFamilyNetdev), Name: tableName, Sets: []string{"peers"}},
	}
	if t.ipv6 {
		list = append(list, ruleset.Table{
			Family:      byte(nftables.TableFamilyIPv6),
			Name:        tableName,
			Sets:        sets,
			DynamicSets: []string{connectionsSet},
		})
	}

	return list
}
