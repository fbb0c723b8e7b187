/**
 * Waltz for Spring Boot. An application implements {@link waltz.spring.TransactionApplier} and submits decisions
 * through {@link waltz.spring.WaltzTemplate}. Methods with {@link waltz.spring.WaltzWorker} run its jobs.
 */
package waltz.spring;
