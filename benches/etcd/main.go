// Command etcd uses mutexes of an etcd cluster, for `make bench-confirmed`.
//
//	etcd ENDPOINTS turns CLIENTS MILLISECONDS
//	etcd ENDPOINTS probe
//	etcd ENDPOINTS leader
//
// With `turns`, each client locks and unlocks a mutex of its own again and again. The program prints one line for each
// turn: the microseconds until Lock had returned, and until Unlock had returned.
//
// With `probe`, it asks for a new mutex every ten milliseconds, and prints an empty line for each one that it gets.
//
// With `leader`, it waits until all members answer, and prints the index of the leader's endpoint.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

var background = context.Background()

func main() {
	log.SetFlags(0)
	endpoints := strings.Split(os.Args[1], ",")
	var numbers []int
	for _, word := range os.Args[3:] {
		number, err := strconv.Atoi(word)
		check(err)
		numbers = append(numbers, number)
	}
	switch os.Args[2] {
	case "probe":
		probe(endpoints)
	case "leader":
		fmt.Println(leader(endpoints))
	default:
		takeTurns(endpoints, numbers[0], time.Duration(numbers[1])*time.Millisecond)
	}
}

func takeTurns(endpoints []string, clients int, duration time.Duration) {
	sessions := make([]*concurrency.Session, clients)
	for i := range sessions {
		sessions[i] = open(endpoints)
	}
	turns := make([][][2]time.Duration, clients)
	var all sync.WaitGroup
	start := time.Now()
	for i, session := range sessions {
		all.Go(func() {
			mutex := concurrency.NewMutex(session, fmt.Sprintf("lock:%d", i))
			for time.Since(start) < duration {
				begin := time.Now()
				check(mutex.Lock(background))
				locked := time.Since(begin)
				check(mutex.Unlock(background))
				turns[i] = append(turns[i], [2]time.Duration{locked, time.Since(begin)})
			}
		})
	}
	all.Wait()
	for _, client := range turns {
		for _, turn := range client {
			fmt.Println(turn[0].Microseconds(), turn[1].Microseconds())
		}
	}
}

// probe runs for at most ten minutes. A request to a dead leader gets no reply, so no request waits for another one.
func probe(endpoints []string) {
	session := open(endpoints)
	for i := range 60000 {
		name := fmt.Sprintf("lock:%d", i)
		go func() {
			if concurrency.NewMutex(session, name).Lock(background) == nil {
				fmt.Println()
			}
		}()
		time.Sleep(10 * time.Millisecond)
	}
}

func leader(endpoints []string) int {
	client := open(endpoints).Client()
	for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(10 * time.Millisecond) {
		found, followers := -1, 0
		for i, endpoint := range endpoints {
			limited, cancel := context.WithTimeout(background, time.Second)
			status, err := client.Status(limited, endpoint)
			cancel()
			if err == nil && status.Leader == status.Header.MemberId {
				found = i
			} else if err == nil && status.Leader != 0 {
				followers++
			}
		}
		if found >= 0 && followers == len(endpoints)-1 {
			return found
		}
	}
	log.Fatal("etcd has no leader after a minute")
	return -1
}

// open connects a client, and waits until the cluster has a leader.
func open(endpoints []string) *concurrency.Session {
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints})
	check(err)
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		session, err := concurrency.NewSession(client)
		if err == nil {
			return session
		}
		if time.Since(start) > time.Minute {
			log.Fatal(err)
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
