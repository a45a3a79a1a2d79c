package firewall

import (
	"context"
	"fmt"
)

// Withdraw removes the rules that a [Watcher] has inserted into the chains of other programs.
func Withdraw(ctx context.Context, nft Nft) error {
	rules, err := Read(ctx, nft)
	if err != nil || len(rules.ownRules) == 0 {
		return err
	}

	if _, err := nft(ctx, rules.changeScript(nil, false), "-f", "-"); err != nil {
		return fmt.Errorf("change the chains of other programs: %w", err)
	}
	return nil
}
