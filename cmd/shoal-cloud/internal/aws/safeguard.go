package aws

import (
	"context"
	"fmt"
	"slices"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling/types"
	"github.com/aws/aws-sdk-go-v2/service/ec2"

	"shoal.dev/shoal/cmd/internal/cloud"
)

// harmfulProcesses are those with which Auto Scaling terminates machines that may have data.
var harmfulProcesses = []string{"AZRebalance", "ReplaceUnhealthy"}

func isSuspended(g types.AutoScalingGroup) bool {
	active := slices.Clone(harmfulProcesses)
	for _, s := range g.SuspendedProcesses {
		active = slices.DeleteFunc(active, func(name string) bool { return name == aws.ToString(s.ProcessName) })
	}
	return len(active) == 0
}

// needsKeptDisk reports whether a server's disk may have data, and would be deleted with it. The leader marks the
// workers with data by their scale-in protection.
func (a account) needsKeptDisk(s cloud.Server) bool {
	mayHaveData := s.Role == cloud.Manager || aws.ToBool(a.findMember(s).ProtectedFromScaleIn)
	return mayHaveData && s.State != cloud.Starting && !isDiskKept(a.instances[s.ID])
}

func (a account) lacksTag(s cloud.Server) bool { return readStackTag(a.instances[s.ID].Tags) == "" }

// listWithDisk returns the live servers whose disk is attached.
func (a account) listWithDisk() []cloud.Server {
	lacksDisk := func(s cloud.Server) bool { return findRootDisk(a.instances[s.ID]) == nil }
	return slices.DeleteFunc(a.inventory().Live(), lacksDisk)
}

func (a account) describeHazard() string {
	for _, g := range a.groups {
		if !isSuspended(g) {
			return "AWS deletes a server with its data if it stops or fails, or to balance the zones."
		}
	}
	for _, s := range a.listWithDisk() {
		if a.needsKeptDisk(s) || a.lacksTag(s) {
			return "AWS would delete the disk of " + s.Name + " together with that server."
		}
	}
	return ""
}

// Safeguard implements [cloud.Provider].
func (p *Provider) Safeguard(ctx context.Context, name string, isLocked bool) error {
	a, err := p.awaitAccount(ctx, name)
	if err != nil {
		return err
	}
	if err := p.protectData(ctx, a); err != nil {
		return err
	}
	return p.setLock(ctx, a, isLocked)
}

// updateKeepingSize changes parameters without letting CloudFormation add or delete a machine.
func (p *Provider) updateKeepingSize(ctx context.Context, a account, values map[string]string) error {
	size := a.inventory().Size()
	if size.Check() != nil {
		return fmt.Errorf("the stack %s cannot be updated while it has %d managers:\nsee \"shoal cloud ls\"",
			a.stack.name, size[cloud.Manager])
	}

	return p.updateAtSize(ctx, a, size, values)
}

// protectData does what the leader also does, since the leader may be down, or not exist yet.
func (p *Provider) protectData(ctx context.Context, a account) error {
	for _, role := range cloud.Roles {
		if isSuspended(a.groups[role]) {
			continue
		}

		_, err := p.scaling.SuspendProcesses(ctx, &autoscaling.SuspendProcessesInput{
			AutoScalingGroupName: a.groups[role].AutoScalingGroupName,
			ScalingProcesses:     harmfulProcesses,
		})
		if err != nil {
			return err
		}
	}

	for _, s := range a.listWithDisk() {
		i := a.instances[s.ID]
		if a.lacksTag(s) { // first, so that no disk stays that cannot be found
			ids := []string{aws.ToString(findRootDisk(i).VolumeId), s.ID}
			in := &ec2.CreateTagsInput{Resources: ids, Tags: makeStackTags(a.stack.name)}
			if _, err := p.ec2.CreateTags(ctx, in); err != nil {
				return err
			}
		}

		if a.needsKeptDisk(s) {
			if err := p.setDiskKept(ctx, i, true); err != nil {
				return err
			}
		}
	}
	return nil
}
