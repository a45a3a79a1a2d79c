package aws

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling/types"
	"github.com/aws/aws-sdk-go-v2/service/cloudformation"

	"shoal.dev/shoal/cmd/internal/cloud"
)

const (
	// parameterLocks names the parts that Shoal has locked, so that it never lifts a lock of the user.
	parameterLocks = "locks"
	// lockMarker is in that list even if the user had locked all parts.
	lockMarker = "*"
)

// listParts returns the names of those of the stack and its groups that are locked, or unlocked. The groups need locks
// of their own, because the stack's lock does not keep anybody from deleting them.
func (a account) listParts(isLocked bool) (names []string) {
	if a.stack.isLocked == isLocked {
		names = append(names, a.stack.name)
	}

	for _, role := range cloud.Roles {
		g, exists := a.groups[role]
		hasLock := g.DeletionProtection != "" && g.DeletionProtection != types.DeletionProtectionNone
		if exists && hasLock == isLocked {
			names = append(names, aws.ToString(g.AutoScalingGroupName))
		}
	}
	return names
}

func (p *Provider) listOwnLocks(ctx context.Context, s *stack) ([]string, error) {
	value, err := p.readParameter(ctx, s, parameterLocks)
	return strings.Fields(value), err
}

func (p *Provider) setLock(ctx context.Context, a account, isLocked bool) error {
	own, err := p.listOwnLocks(ctx, a.stack)
	if err != nil {
		return err
	}
	if !isLocked {
		return p.unlock(ctx, a, own)
	}

	own = slices.Concat(own, a.listParts(false), []string{lockMarker})
	slices.Sort(own)
	if err := p.writeParameter(ctx, a.stack, parameterLocks, strings.Join(slices.Compact(own), " ")); err != nil {
		return err
	}

	for _, name := range a.listParts(false) {
		if err := p.lockPart(ctx, a.stack, name, true); err != nil {
			return err
		}
	}
	return nil
}

func (p *Provider) unlock(ctx context.Context, a account, own []string) error {
	if len(own) == 0 {
		return nil
	}

	for _, name := range intersect(a.listParts(true), own) {
		if err := p.lockPart(ctx, a.stack, name, false); err != nil {
			return err
		}
	}
	return p.dropParameters(ctx, a.stack, parameterLocks)
}

// unlockForRemoval fails if the user has locked a part, which would end the removal after the machines are gone.
func (p *Provider) unlockForRemoval(ctx context.Context, a account) error {
	own, err := p.listOwnLocks(ctx, a.stack)
	if err != nil {
		return err
	}

	for _, name := range a.listParts(true) {
		if !slices.Contains(own, name) {
			return fmt.Errorf("%s has a termination or deletion protection that is not Shoal's:\n"+
				"turn it off in AWS's console", name)
		}
	}
	return p.unlock(ctx, a, own)
}

func (p *Provider) lockPart(ctx context.Context, s *stack, name string, isLocked bool) error {
	if name == s.name {
		in := &cloudformation.UpdateTerminationProtectionInput{StackName: &s.id, EnableTerminationProtection: &isLocked}
		_, err := p.stacks.UpdateTerminationProtection(ctx, in)
		return err
	}

	level := types.DeletionProtectionNone
	if isLocked {
		level = types.DeletionProtectionPreventAllDeletion
	}

	in := &autoscaling.UpdateAutoScalingGroupInput{AutoScalingGroupName: &name, DeletionProtection: level}
	_, err := p.scaling.UpdateAutoScalingGroup(ctx, in)
	return err
}
