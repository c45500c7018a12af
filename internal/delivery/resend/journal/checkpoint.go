package journal

import (
	"encoding/json"
	"fmt"
)

// checkpoint is the value of one of the last two properties of a slot.
type checkpoint struct {
	Process string `json:"process"`
	Number  int    `json:"number"`
}

// checkpoints notices that the database has returned to an earlier state, as it does at a failover
// to a replica that lags. It writes rising numbers, and later finds an older one than it has written.
//
// It uses two properties in turn. A write that waits for the new database would otherwise replace
// the only sign of the failover.
type checkpoints struct {
	slot    *Slot
	last    int
	written [checkpointProperties]int
}

// write stores the next checkpoint.
func (c *checkpoints) write() error {
	number := c.last + 1
	index := number % checkpointProperties
	if err := c.slot.write(c.slot.checkpointProperty(index), string(encodeJSON(checkpoint{c.slot.Header.Process, number}))); err != nil {
		return err
	}
	c.last = number
	c.written[index] = number
	return nil
}

// verify reports whether the database has all checkpoints. It reports each loss only once.
func (c *checkpoints) verify() (intact bool, err error) {
	for index, number := range c.written {
		if number == 0 {
			continue
		}
		text, err := c.slot.store.GlobalProperty(c.slot.checkpointProperty(index))
		if err != nil {
			return false, fmt.Errorf("cannot read the list of unsent studies: %w", err)
		}
		var stored checkpoint
		_ = json.Unmarshal([]byte(text), &stored) // A property that was never written is not ours either.
		if stored.Process != c.slot.Header.Process || stored.Number < number {
			c.reset()
			return false, nil
		}
	}
	return true, nil
}

// reset forgets what has been written.
func (c *checkpoints) reset() { clear(c.written[:]) }
