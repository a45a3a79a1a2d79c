// Package takeover adds `shoal takeover`, which moves what Docker runs to Shoal on the same machines, and back.
//
// A member is a service or a plain container. Members that share a network, a volume or a writable bind are a group,
// which moves as one. The client plans and asks. Then a container on a manager plans again and runs the steps, and the
// client only follows its log. Both reach the machines through package fleet; package carry copies the data.
//
// A move to either side has the same steps:
//
//  1. Prepare, while the other side serves: images, objects, and passes over the volumes.
//  2. Stopping: the members stop, and a last pass makes the volumes of both sides equal.
//  3. Starting: the members start, and are seen to run.
//  4. Done. After a move to Docker, the members are removed from Shoal.
//
// From step 2 on, a config of Shoal's holds the group, and its label the side and the step. That one value says who
// has the true data: until the step is "starting", the side that the group leaves. It is written before the step
// begins, and every step is safe to repeat, so the same command goes on after any kill.
//
// A move that fails turns around. From "stopping" it only starts the members again. From "starting", tasks may have
// served, so it takes all the steps the other way. It keeps a copy of the data that it replaces, and pauses at a risk.
package takeover
