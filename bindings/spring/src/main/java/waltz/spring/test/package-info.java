/** Runs an application's tests against a cluster in the same process. */
package waltz.spring.test;
