// Package diagnosis decides what is wrong with an instance, and what to do about it.
//
// [Assess] combines what the proxy, the list of unsent studies, the forwarder and the fleet know, because
// each of them alone can mislead. It returns one [ServerState] for each server, and a [Notice] for each
// finding. The admin routes serve that result, and the command and the web page draw it without
// conclusions of their own.
//
// Code chooses by a state or a kind, never by a text, so every sentence here can be reworded.
package diagnosis
