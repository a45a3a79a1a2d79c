package aws

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling"
	"github.com/aws/aws-sdk-go-v2/service/autoscaling/types"

	"shoal.dev/shoal/cmd/internal/cloud"
)

// Provide implements [cloud.Provider].
func (p *Provider) Provide(ctx context.Context, order cloud.Order) error {
	s, err := p.describeStack(ctx, order.Name)
	if err == nil && s == nil {
		err = p.found(ctx, order)
	}
	if err != nil {
		return err
	}

	a, err := p.awaitAccount(ctx, order.Name)
	if err != nil {
		return err
	}

	if err := p.protectData(ctx, a); err != nil {
		return err
	}

	// The invitations of a lost swarm would keep the new machines in their launch hook.
	hasStarted := func(s cloud.Server) bool { return s.State != cloud.Starting }
	if order.Purpose == cloud.ForRestore && !slices.ContainsFunc(a.inventory().Live(), hasStarted) {
		if err := p.withdrawInvitations(ctx, a.stack); err != nil {
			return err
		}
	}

	if err := p.provideServers(ctx, a, order); err != nil {
		return err
	}

	a, err = p.readAccount(ctx, a.stack)
	if err != nil {
		return err
	}
	return p.protectData(ctx, a)
}

func (p *Provider) provideServers(ctx context.Context, a account, order cloud.Order) error {
	if err := p.dropIntents(ctx, a, order.Replaces); err != nil {
		return err
	}
	if order.Replaces != "" {
		return p.provideSuccessor(ctx, a, order)
	}

	// The parameters keep the present size: with less CloudFormation would choose a machine to delete, and with more it
	// would wait for a type that may be sold out. Only an interrupted command leaves a size that the template refuses.
	size := a.inventory().Size()
	if size.Check() != nil {
		size[cloud.Manager] = order.Size[cloud.Manager]
	}

	if err := p.prepareLaunch(ctx, a, order, size); err != nil {
		return err
	}
	for _, role := range cloud.Roles {
		if err := p.grow(ctx, a.stack, role, order.Size[role]); err != nil {
			return err
		}
	}

	return nil
}

// found creates the stack, and what it needs first.
func (p *Provider) found(ctx context.Context, order cloud.Order) error {
	managerType := account{}.chooseType(order, cloud.Manager)
	offer, err := p.findOffer(ctx, managerType)
	if err != nil {
		return err
	}
	if err := p.importKey(ctx, order); err != nil {
		return err
	}
	if err := p.createBucket(ctx, order.Name); err != nil {
		return err
	}

	values, err := p.uploadArchive(ctx, order, nil)
	if err != nil {
		return err
	}

	values["KeyName"] = p.ownName(order.Name)
	values["SSHFrom"] = anywhere
	values["Image"] = imagePrefix + offer.Arch
	values["Restore"] = strconv.FormatBool(order.Purpose != "")
	for _, names := range templateNames {
		values[names.instanceType] = managerType // an order has one type, and later workers need the same kind of CPU
	}

	maps.Copy(values, formatCounts(order.Size))
	maps.Copy(values, order.Parameters)
	return p.createStack(ctx, order, values)
}

// awaitAccount waits until a stack can be changed, and reads its groups. It takes terminated machines out of them,
// so that a group's capacity counts only its servers.
func (p *Provider) awaitAccount(ctx context.Context, name string) (account, error) {
	s, err := p.awaitUsable(ctx, name)
	if err != nil {
		return account{}, err
	}

	a, err := p.readAccount(ctx, s)
	if err == nil && len(a.groups) < len(cloud.Roles) {
		err = fmt.Errorf("an Auto Scaling group of the stack %s has been deleted", name)
	}

	for err == nil && len(a.terminated) > 0 {
		a, err = p.terminate(ctx, a, a.terminated[0])
	}
	return a, err
}

// provideSuccessor gives a group one machine more than the stack's parameter says.
//
// A group cannot tag the next machine that it launches. So the old machine first gets the group's size as a tag, which
// lets a repeated command recognize the successor; see [inferSuccessors].
func (p *Provider) provideSuccessor(ctx context.Context, a account, order cloud.Order) error {
	old, exists := a.inventory().Find(order.Replaces)
	if !exists {
		return nil
	}

	size := a.inventory().SettledSize()
	if err := p.prepareLaunch(ctx, a, order, size); err != nil {
		return err
	}

	if _, hasSuccessor := a.inventory().Successor(old.Name); !hasSuccessor {
		if err := p.SetLabel(ctx, old, tagIntent, strconv.Itoa(size[old.Role])); err != nil {
			return err
		}
		if err := p.launchInZone(ctx, a.stack, old); err != nil {
			return err
		}
	}

	hasRunningSuccessor := func(a account) bool {
		successor, _ := a.inventory().Successor(old.Name)
		return successor.State == cloud.Running
	}
	if err := p.growTo(ctx, a.stack, old.Role, size[old.Role]+1, hasRunningSuccessor); err != nil {
		return err
	}

	a, err := p.readAccount(ctx, a.stack)
	if err != nil {
		return err
	}
	return p.dropIntents(ctx, a, "")
}

// launchInZone launches a successor in the zone that will be the emptiest. The group itself would also count the old
// machine, and could leave two of three managers in one zone. If AWS refuses, the choice is left to the group.
func (p *Provider) launchInZone(ctx context.Context, s *stack, old cloud.Server) error {
	a, err := p.readAccount(ctx, s)
	if _, hasSuccessor := a.inventory().Successor(old.Name); err != nil || hasSuccessor {
		return err
	}

	group, size := a.groups[old.Role], a.inventory().Size()[old.Role]
	if isGrowing := int(aws.ToInt32(group.DesiredCapacity)) > size; size == 1 || isGrowing {
		return nil
	}

	counts := map[string]int{}
	for _, other := range a.inventory().Live() {
		if other.Role == old.Role && other.ID != old.ID {
			counts[other.Zone]++
		}
	}
	zones := append([]string{old.Zone}, group.AvailabilityZones...)
	zone := slices.MinFunc(zones, func(a, b string) int { return counts[a] - counts[b] })

	out, err := p.scaling.LaunchInstances(ctx, &autoscaling.LaunchInstancesInput{
		AutoScalingGroupName: group.AutoScalingGroupName,
		AvailabilityZones:    []string{zone},
		RequestedCapacity:    new(int32(1)),
	})
	if _, isRefused := errors.AsType[refusal](err); err != nil && !isRefused {
		return err
	}

	if err == nil && len(out.Errors) > 0 {
		err = errors.New(aws.ToString(out.Errors[0].ErrorMessage))
	}
	if err != nil {
		cloud.Notify(ctx, "AWS cannot start the server in %s, so the zones may become uneven: %v", zone, err)
	}
	return nil
}

// dropIntents removes [tagIntent] from all machines but one, after labelling the successors that the tag implies.
func (p *Provider) dropIntents(ctx context.Context, a account, except string) error {
	for _, old := range a.inventory().Live() {
		if old.Labels[tagIntent] == "" || old.Name == except {
			continue
		}

		if successor, ok := a.inventory().Successor(old.Name); ok {
			if err := p.SetLabel(ctx, successor, cloud.LabelReplaces, old.Name); err != nil {
				return err
			}
		}
		if err := p.SetLabel(ctx, old, tagIntent, ""); err != nil {
			return err
		}
	}
	return nil
}

// prepareLaunch gives the stack the types and the release of the order's new machines. An update also sets the groups'
// sizes, so it needs those too.
func (p *Provider) prepareLaunch(ctx context.Context, a account, order cloud.Order, size cloud.Size) (err error) {
	additions := order.Additions(a.inventory())
	if len(additions) == 0 {
		return nil
	}

	values := map[string]string{}
	if len(order.Archive) > 0 {
		values, err = p.uploadArchive(ctx, order, a.stack.parameters)
		if err != nil {
			return err
		}
	}
	for role := range additions {
		values[templateNames[role].instanceType] = a.chooseType(order, role)
	}
	if err := p.addKey(ctx, a.stack, order.SSHKey, values); err != nil {
		return err
	}
	if !a.stack.differs(values) {
		return nil
	}

	return p.updateAtSize(ctx, a, size, values)
}

// updateAtSize changes parameters, and fails rather than let CloudFormation choose a machine to delete.
func (p *Provider) updateAtSize(ctx context.Context, a account, size cloud.Size, values map[string]string) error {
	if err := a.checkFits(size); err != nil {
		return err
	}

	// A group may still want a machine that AWS could not launch. If that came during the update, another would go.
	for _, role := range cloud.Roles {
		if group := a.groups[role]; int(aws.ToInt32(group.DesiredCapacity)) > size[role] {
			if err := p.resize(ctx, group, size[role]); err != nil {
				return err
			}
		}
	}

	maps.Copy(values, formatCounts(size))
	return p.updateStack(ctx, a.stack, values)
}

// checkFits returns an error if a group has more machines than size.
func (a account) checkFits(size cloud.Size) error {
	for role, present := range a.inventory().Size() {
		if present > size[role] {
			return fmt.Errorf("the swarm has %d %ss instead of %d, and AWS would choose which to delete:\n"+
				"see \"shoal cloud ls\"", present, role, size[role])
		}
	}
	return nil
}

func formatCounts(size cloud.Size) map[string]string {
	values := map[string]string{}
	for role, names := range templateNames {
		values[names.count] = strconv.Itoa(size[role])
	}
	return values
}

// grow waits until a group has at least this many machines, not counting those that are starting.
func (p *Provider) grow(ctx context.Context, s *stack, role cloud.Role, count int) error {
	if count == 0 {
		return nil
	}

	return p.growTo(ctx, s, role, count, func(a account) bool {
		started := slices.DeleteFunc(a.inventory().Live(), func(s cloud.Server) bool {
			return s.Role != role || s.State == cloud.Starting
		})
		return len(started) >= count
	})
}

// growTo raises a group's capacity to count, and waits until isDone. It fails if AWS cannot launch a machine.
//
// It does not update the stack's parameter for that: a failed update would roll back, and delete any machine.
func (p *Provider) growTo(ctx context.Context, s *stack, role cloud.Role, count int, isDone func(account) bool) error {
	a, err := p.readAccount(ctx, s)
	if err != nil || isDone(a) {
		return err
	}

	group := a.groups[role]
	earlier, err := p.findLastActivity(ctx, group)
	if err != nil {
		return err
	}

	if int(aws.ToInt32(group.DesiredCapacity)) < count {
		if err := p.resize(ctx, group, count); err != nil {
			return err
		}
	}

	progress := p.newProgress(s.name)
	return p.await(ctx, "the new "+string(role)+"s to join: see \"shoal docs cloud\"", func() (bool, error) {
		a, err := p.readAccount(ctx, s)
		if err != nil || isDone(a) {
			return true, err
		}

		progress.report(ctx)
		last, err := p.findLastActivity(ctx, group)
		isNew := aws.ToString(last.ActivityId) != aws.ToString(earlier.ActivityId)
		if err == nil && isNew && last.StatusCode == types.ScalingActivityStatusCodeFailed {
			err = fmt.Errorf("AWS cannot start a %s: %s\nAWS keeps trying. Choose another --type, or to give up, run: "+
				"shoal cloud scale", role, aws.ToString(last.StatusMessage))
		}
		return false, err
	})
}

// findLastActivity returns the zero value if the group has none.
func (p *Provider) findLastActivity(ctx context.Context, group types.AutoScalingGroup) (types.Activity, error) {
	out, err := p.scaling.DescribeScalingActivities(ctx, &autoscaling.DescribeScalingActivitiesInput{
		AutoScalingGroupName: group.AutoScalingGroupName,
		MaxRecords:           new(int32(1)),
	})
	if err != nil || len(out.Activities) == 0 {
		return types.Activity{}, err
	}
	return out.Activities[0], nil
}

// resize sets a group's capacity, and lowers its minimum if that is in the way.
func (p *Provider) resize(ctx context.Context, group types.AutoScalingGroup, count int) error {
	_, err := p.scaling.UpdateAutoScalingGroup(ctx, &autoscaling.UpdateAutoScalingGroupInput{
		AutoScalingGroupName: group.AutoScalingGroupName,
		DesiredCapacity:      new(int32(count)),
		MinSize:              new(min(aws.ToInt32(group.MinSize), int32(count))),
	})
	return err
}

// RecordSize implements [cloud.Provider].
func (p *Provider) RecordSize(ctx context.Context, name string, size cloud.Size) error {
	a, err := p.awaitAccount(ctx, name)
	if err != nil {
		return err
	}
	if err := a.checkFits(size); err != nil {
		return err
	}

	// A group may still want machines that AWS could not launch, although the parameter is right.
	for _, role := range cloud.Roles {
		if group := a.groups[role]; int(aws.ToInt32(group.DesiredCapacity)) != size[role] {
			if err := p.resize(ctx, group, size[role]); err != nil {
				return err
			}
		}
	}
	return p.updateStack(ctx, a.stack, formatCounts(size))
}
